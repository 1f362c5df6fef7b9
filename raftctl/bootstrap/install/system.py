"""Install raftctl and its systemd units on a host.

First read what exists, then plan, then apply. The simulated hosts of `raftctl sandbox` skip all of this.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

import msgspec

from raftctl import __version__
from raftctl.bootstrap.checks.script import run_python
from raftctl.bootstrap.install import mysqld_options, runtime, units
from raftctl.bootstrap.install.wheels import TargetPython, dotted
from raftctl.errors import HostError
from raftctl.hosts import bundle
from raftctl.hosts.base import BUNDLE_PYTHON, PACKAGE_DIRECTORY, Host
from raftctl.hosts.bundle import Bundle
from raftctl.hosts.installation import Installation
from raftctl.hosts.programs import program_source
from raftctl.hosts.reach import installed, own_place, reach
from raftctl.hosts.services import FLUSHER_UNIT, UNIT_DIRECTORY, WATCHDOG_UNIT
from raftctl.inventory.model import PYTHON, InventoryHost
from raftctl.member_files.layout import HostLayout
from raftctl.waiting import COMMAND_SECONDS

OPTION_DIRECTORIES: Final = ("/etc/mysql/mysql.conf.d", "/etc/mysql/conf.d", "/etc/my.cnf.d")
_USUAL: Final = Installation()
_READ_PLATFORM: Final = program_source("read_platform")
_IS_RECENT: Final = f"import sys; sys.exit(sys.version_info < {runtime.PYTHON_MIN})"  # an older release has its own
# Under SELinux, a new file gets the label of its directory, and systemd may refuse to start a unit with that one.
_LABEL: Final = f"""PATH=$PATH:/usr/sbin:/sbin
! selinuxenabled 2>/dev/null || restorecon -iR "$1/" {UNIT_DIRECTORY}/raftctl-*.service"""

# Two first bootstraps on one witness may have chosen the same name. With -C, only one of them creates the file.
_CLAIM: Final = 'umask 022; mkdir -p "${1%/*}"; set -C; cat > "$1"'


class Platform(msgspec.Struct, frozen=True, kw_only=True):
    """What is installed on a host with systemd.

    If the default Python is too old and the host has a newer one, `python` and `program` describe that one."""

    python: tuple[int, int]  # (0, 0) if the host has none of its own
    program: str = PYTHON
    machine: str
    release: str  # the installed raftctl release; "" if there is none
    damage: str = ""  # why that release does not start; only `try_runtime` finds it
    libc: str = ""
    bundles: tuple[Bundle, ...] = ()  # the host's package, then the installed release if that is a bundle
    mysqld_unit: str  # systemd's LoadState
    option_directory: str  # for mysqld's option files; "" if there is none
    enabled: tuple[str, ...] = ()  # raftctl's units that start at boot
    outdated: tuple[str, ...] = ()  # units whose changed files systemd has not read yet
    installation: Installation = _USUAL

    @property
    def usable_bundles(self) -> list[Bundle]:
        return [one for one in self.bundles if not one.misfit(self.machine, self.libc)]

    @property
    def target(self) -> runtime.Target:
        """What the host is to run: this very program if it can, else its own bundle of the same version."""
        own, usable = bundle.own_bundle(), self.usable_bundles
        if own and not own.misfit(self.machine, self.libc):
            return next((one for one in usable if (one.release, one.path) == (own.release, PACKAGE_DIRECTORY)), own)
        with_wheels = TargetPython(self.python, self.machine, self.libc, self.program)
        if not own and self.python >= runtime.PYTHON_MIN:
            return with_wheels
        return next((one for one in usable if one.version == __version__), own or with_wheels)

    @property
    def misfit(self) -> str:
        """Why `target` cannot run on the host, "" if it may."""
        if isinstance(target := self.target, Bundle):
            return target.misfit(self.machine, self.libc)
        if self.python >= runtime.PYTHON_MIN:
            return ""
        needed, found = dotted(runtime.PYTHON_MIN), dotted(self.python) if any(self.python) else "missing"
        return (
            f"Python there is {found}, and raftctl needs {needed}. The package of raftctl {__version__} brings its "
            f"own: run raftctl from it, or install it there. Or install python{needed} with apt-get or dnf"
        )

    @property
    def summary(self) -> str:
        python = "raftctl's own Python" if isinstance(self.target, Bundle) else f"Python {dotted(self.python)}"
        return ", ".join(filter(None, ["systemd", python, self.machine, self.libc]))

    @property
    def option_file(self) -> str:
        """Where raftctl's option file usually is. Only a running mysqld can tell."""
        return f"{self.option_directory}/{mysqld_options.FILE_NAME}"


class HostFile(msgspec.Struct, frozen=True):
    path: str
    data: bytes
    mode: int

    def __repr__(self) -> str:
        return f"HostFile({self.path!r}, ..., {self.mode:04o})"  # the data may contain secrets


class SystemPlan(msgspec.Struct, frozen=True, kw_only=True):
    """What to install and change on a host with systemd."""

    target: runtime.Target | None = None  # install this
    files: tuple[HostFile, ...] = ()
    reload: bool = False  # let systemd read its units again
    enable: tuple[str, ...] = ()  # units to start at boot
    is_first: bool = False  # the installation has no release yet
    installation: Installation = _USUAL
    claim: HostFile | None = None  # a witness's unit that does not exist yet

    @property
    def replaces_controller(self) -> bool:
        """Whether a running controller must be restarted afterwards."""
        return self.target is not None or any(file.path.startswith(UNIT_DIRECTORY) for file in self.files)

    @property
    def restarts_flusher(self) -> bool:
        """Whether a running flusher must get its changed unit. With a new release, its controller restarts it."""
        return self.target is None and any(file.path == f"{UNIT_DIRECTORY}/{FLUSHER_UNIT}" for file in self.files)

    @property
    def changes(self) -> list[str]:
        lines = []
        if self.target is not None:
            source = (
                f", as a copy of {self.target.path}" if isinstance(self.target, Bundle) and self.target.path else ""
            )
            lines.append(f"raftctl installed in {self.installation.directory}/{runtime.release(self.target)}{source}")
        if self.files:
            lines.append(f"files written: {', '.join(file.path for file in self.files)}")
        elif self.reload:
            lines.append("systemd units reloaded")
        if self.enable:
            lines.append(f"enabled at boot: {', '.join(self.enable)}")
        return lines


def read_platform(machine: Host, host: InventoryHost) -> Platform:
    """Read what is installed on the host. Raises HostError."""
    installation = installed(host)
    arguments = [host.mysql_service, installation.program, installation.unit, WATCHDOG_UNIT, FLUSHER_UNIT]
    arguments += [machine.python, str(runtime.PYTHON_MIN[1]), PACKAGE_DIRECTORY, *OPTION_DIRECTORIES]
    return msgspec.structs.replace(run_python(machine, _READ_PLATFORM, arguments, Platform), installation=installation)


def try_runtime(machine: Host, platform: Platform) -> Platform:
    """Start on the host what bootstrap would install. Return `platform` with its `damage`. Raises HostError."""
    target, directory, damage = platform.target, platform.installation.directory, ""
    runtime.require_closed(machine, directory)
    if platform.release == runtime.release(target):
        damage = runtime.start_error(machine, target, f"{directory}/{platform.release}")
        if not damage:
            return platform
    runtime.prepare(machine, target, directory=directory)
    return msgspec.structs.replace(platform, damage=damage)


def recent_python(machine: Host, host: InventoryHost) -> str:
    """Return a Python on the host that is new enough for raftctl's own modules. Raises HostError."""
    platform = read_platform(machine, host)
    if platform.python >= runtime.PYTHON_MIN:
        return platform.program
    runtime.require_closed(machine, platform.installation.directory)
    for one in reversed(platform.usable_bundles):
        python = f"{one.path}/{BUNDLE_PYTHON}"
        if machine.run([python, "-I", "-c", _IS_RECENT], timeout=COMMAND_SECONDS, check=False).status == 0:
            return python
    if (own := bundle.own_bundle()) and not platform.misfit:
        return bundle.lend_python(machine, own)
    raise bundle.does_not_start(machine, platform.misfit or "its Python is damaged")


def unsuitable(host: InventoryHost, platform: Platform) -> str:
    """Return why this host cannot be a member, "" if it can."""
    if problem := platform.misfit:
        return problem
    if host.has_mysql and platform.mysqld_unit != "loaded" and "mysql_service" not in host.unnamed:
        return f"systemd cannot load the unit {host.mysql_service}: {platform.mysqld_unit or 'unknown state'}"
    return ""


def plan_system(
    host: InventoryHost, machine: Host, platform: Platform | None, needs: units.Needs | None = None
) -> SystemPlan:
    """Plan what to install and change on the host. Changes nothing. Raises HostError.

    `platform` is None for a host without systemd; then the plan is empty."""
    if platform is None:
        return SystemPlan()
    installation = platform.installation
    needs = needs or units.Needs(reads=(host.directory, host.mysql_socket), writes=(host.directory,))
    wanted = _unit_files(host, needs, installation)
    names = [installation.unit, *([WATCHDOG_UNIT] if host.has_mysql else [])]
    files = missing_files(machine, wanted)
    is_new_witness = not host.has_mysql and bool(files) and not own_place(host).own.unit
    return SystemPlan(
        target=platform.target if platform.damage or platform.release != runtime.release(platform.target) else None,
        files=files,
        reload=bool(files or platform.outdated),
        enable=tuple(name for name in names if name not in platform.enabled),
        is_first=not platform.release,
        installation=installation,
        claim=files[0] if is_new_witness else None,
    )


def missing_files(machine: Host, wanted: Sequence[HostFile]) -> tuple[HostFile, ...]:
    """Return the files that are missing or different on the host. Raises HostError."""
    return tuple(file for file in wanted if machine.read_file(file.path) != file.data)


def _unit_files(host: InventoryHost, needs: units.Needs, installation: Installation) -> list[HostFile]:
    layout, program = HostLayout(host.directory), installation.program
    texts = {f"{UNIT_DIRECTORY}/{installation.unit}": units.controller_unit(layout, program, needs, installation.name)}
    if host.has_mysql:
        drop_in = units.mysqld_drop_in(layout, program, needs)
        texts[f"{units.DROP_IN_DIRECTORY}/{host.mysql_service}.d/raftctl.conf"] = drop_in
        texts[f"{UNIT_DIRECTORY}/{WATCHDOG_UNIT}"] = units.watchdog_unit(layout, program, needs)
        texts[f"{UNIT_DIRECTORY}/{FLUSHER_UNIT}"] = units.flusher_unit(layout, program, needs)
    return [HostFile(path, text.encode(), 0o644) for path, text in texts.items()]


def apply(host: InventoryHost, plan: SystemPlan, *, progress: Callable[[str], None]) -> None:
    """Carry out the plan. Can be repeated. Raises HostError.

    `progress` gets a line before each step."""
    machine, installation = reach(host), plan.installation
    if plan.claim is not None:
        machine.run(
            ["sh", "-c", _CLAIM, "sh", plan.claim.path], data=plan.claim.data, timeout=COMMAND_SECONDS, check=False
        )
        if own_place(host).own.unit != installation.unit:
            what = f"{host.name}: cannot create {plan.claim.path}; another cluster may just have taken that name"
            raise HostError(what, hint="run the same command again")
    if plan.target is not None:
        progress("installing raftctl")
        runtime.install(machine, plan.target, directory=installation.directory)
        link = ["ln", "-sT", installation.program, runtime.COMMAND]
        machine.run(link, timeout=COMMAND_SECONDS, check=False)  # it may exist
    if plan.files or plan.reload or plan.enable:
        progress("writing units")
    for file in plan.files:
        machine.make_dir(file.path.rpartition("/")[0], mode=0o755)
        machine.write_file(file.path, file.data, mode=file.mode)
    if plan.changes:
        labelling = machine.run(
            ["sh", "-c", _LABEL, "sh", installation.directory], timeout=COMMAND_SECONDS, check=False
        )
        if labelling.status != 0:  # no reason to stop: some file systems take no labels
            progress(f"restorecon has failed, so SELinux may refuse to start raftctl: {labelling.last_error}")
    if plan.enable:
        machine.run(["systemctl", "enable", "--no-reload", *plan.enable], timeout=COMMAND_SECONDS)
    if plan.reload or plan.enable:
        machine.run(["systemctl", "daemon-reload"], timeout=COMMAND_SECONDS)
    if plan.restarts_flusher:
        machine.run(["systemctl", "try-restart", FLUSHER_UNIT], timeout=COMMAND_SECONDS)


def remove(host: InventoryHost, plan: SystemPlan, timeout: float) -> None:
    """Undo `apply`, except for the runtime, on a host whose units of raftctl are stopped. Raises HostError."""
    machine = reach(host)
    if _is_anothers(host, plan):
        return
    if plan.enable:  # they may not exist yet
        machine.run(["systemctl", "disable", "--no-reload", *plan.enable], timeout=timeout, check=False)
    if plan.files:
        machine.run(["rm", "-f", *(file.path for file in plan.files)], timeout=timeout)
        machine.run(["systemctl", "daemon-reload"], timeout=timeout)


def remove_runtime(host: InventoryHost, plan: SystemPlan) -> None:
    """The last step of an undo: until then, scripts may need the runtime's Python. Raises HostError."""
    if plan.is_first and not _is_anothers(host, plan):
        machine = reach(host)
        link = ["find", runtime.COMMAND, "-lname", plan.installation.program, "-delete"]
        machine.run(link, timeout=COMMAND_SECONDS, check=False)
        runtime.remove(machine, directory=plan.installation.directory)


def _is_anothers(host: InventoryHost, plan: SystemPlan) -> bool:
    """Whether another cluster's bootstrap has won the name that this plan chose."""
    return plan.claim is not None and plan.installation.unit in {other.unit for other in own_place(host).others}
