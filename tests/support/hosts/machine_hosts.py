"""One virtual machine beside two container hosts: two cores carry no second machine. raftctl comes from its .deb."""

from __future__ import annotations

import contextlib
import functools
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

from tests.support.cluster_logs import Readers
from tests.support.container_image import CALL_SECONDS, IMAGE
from tests.support.hosts import denials
from tests.support.hosts.container_hosts import ContainerHosts, require_engine, require_images, running
from tests.support.hosts.virtual_machine import SECONDS, VirtualMachine
from tests.support.packages import built_deb, need
from tests.support.waiting import wait_until

MACHINE, *CONTAINERS = MEMBERS = ("db1", "db2", "db3")
COMMAND_SECONDS = 1800.0
_CONFINED = {"apparmor": "/usr/sbin/mysqld (enforce)", "selinux": "system_u:system_r:mysqld_t:s0"}
_DENIED = "cat /var/log/audit/audit.log* | grep -aiE 'denied|SELINUX_ERR' || true"
# It also fails if nothing reaches that log.
_FLUSH_AUDIT_LOG = """mark=$(cat /proc/sys/kernel/random/uuid) && auditctl -m "$mark" &&
timeout 120 sh -c 'until grep -qa "$0" /var/log/audit/audit.log*; do sleep 1; done' "$mark"
"""


class MachineHosts(ContainerHosts):
    network_options = ("--internal",)
    command_seconds = COMMAND_SECONDS

    def __init__(self, directory: Path, *, subnet: str, security: str) -> None:
        super().__init__(directory, subnet=subnet)
        self.security = security
        self.machine = VirtualMachine(directory / MACHINE, MACHINE, self.address(MACHINE), self._bridge, security)
        self.program = directory / "package/usr/lib/raftctl/raftctl"
        self._without_raftctl: set[denials.Denial] = set()

    def add(self, *names: str, image: str = IMAGE) -> None:
        assert names == MEMBERS
        self.machine.power_on()
        super().add(*CONTAINERS, image=image)
        for name in CONTAINERS:  # this network reaches no package source
            self.sh(name, "rm /etc/apt/sources.list /etc/apt/sources.list.d/*")
        self.machine.wait_for_login()
        self._running.append(MACHINE)
        self.sh(MACHINE, "cat > /home/dba/.ssh/authorized_keys", data=(self.directory / "key.pub").read_bytes())
        self._write_known_hosts()
        self.wait_for_mysqld(*MEMBERS)
        self.machine.log_in_with_terminal()  # as Ansible does. SELinux does not let sshd record that
        self._without_raftctl = set(denials.parse(self.sh(MACHINE, _DENIED)))

    def install_package(self) -> None:
        """Install it on the machine, and unpack it here as the operator's program."""
        subprocess.run(["dpkg-deb", "-x", built_deb(), self.directory / "package"], check=True, timeout=CALL_SECONDS)
        self.sh(MACHINE, "cat > p.deb && dpkg --force-unsafe-io --install p.deb && sync", data=built_deb().read_bytes())

    def require_confinement_without_denials(self) -> None:
        label = self.sh(MACHINE, f"cat /proc/{self.main_pid(MACHINE, 'mysql')}/attr/current").rstrip("\0")
        assert label == _CONFINED[self.security], label
        assert self.security != "selinux" or self.sh(MACHINE, "getenforce") == "Enforcing"
        self.sh(MACHINE, _FLUSH_AUDIT_LOG)
        found = denials.parse(self.sh(MACHINE, _DENIED))
        new = [line for denial, line in found.items() if denial not in self._without_raftctl]
        assert not new, "\n".join(new)

    def run_as_dba(self, script: str) -> None:
        """Run this on the machine. What is denied meanwhile is not raftctl's doing."""
        self.require_confinement_without_denials()
        self.sh(MACHINE, script)
        self._without_raftctl = set(denials.parse(self.sh(MACHINE, _DENIED)))

    def down(self) -> None:
        self.machine.cut_power()
        super().down()

    def logs(self) -> Readers:
        return {
            f"{MACHINE}/console": self.machine.console,
            f"{MACHINE}/denials": functools.partial(self.sh, MACHINE, _DENIED),
            **super().logs(),
        }

    def sh(self, name: str, script: str, *, data: bytes = b"", timeout: float = CALL_SECONDS) -> str:
        if name == MACHINE:
            return self.machine.sh(script, data=data)
        return super().sh(name, script, data=data, timeout=timeout)

    def wait_for_units(self, name: str, *units: str) -> None:
        wait_until(
            lambda: set(self.sh(name, f"systemctl is-active {' '.join(units)} || true").split()) == {"active"},
            what=f"{' and '.join(units)} of {name} run",
            timeout=SECONDS,
            pause_max=5.0,
        )

    def command(self, *arguments: str) -> list[str]:
        return [str(self.program), "-i", str(self.inventory), *arguments]

    def attempt(self, *arguments: str, timeout: float = COMMAND_SECONDS) -> subprocess.CompletedProcess[str]:
        command, environment = self.command(*arguments), os.environ | {"COLUMNS": "200"}
        return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=timeout, check=False)

    def raftctl(self, *arguments: str, timeout: float = COMMAND_SECONDS) -> str:
        return super().raftctl(*arguments, timeout=timeout)


@contextlib.contextmanager
def machine_hosts(directory: Path, *, subnet: str, security: str) -> Iterator[MachineHosts]:
    need("qemu-system-x86_64", "qemu-img", "mkfs.ext4")
    require_engine()
    require_images()
    built_deb()
    hosts = MachineHosts(directory, subnet=subnet, security=security)
    with running(hosts, MEMBERS, IMAGE):
        hosts.install_package()
        yield hosts
