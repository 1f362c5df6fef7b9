"""Build the text of raftctl's systemd units, and of a drop-in for MySQL's unit.

The controller runs as root, with few capabilities and read-only system directories. It needs root to read and write
mysqld's files, and to kill mysqld. A kill through polkit, D-Bus or sudo could fail on an unhealthy host.

No unit has a setting such as CPUWeight: systemd would turn that cgroup controller on for all services of the host.
On RHEL 8, they could then no longer get real-time scheduling.
https://www.freedesktop.org/software/systemd/man/latest/systemd.exec.html"""

from __future__ import annotations

import re
from typing import Final

import msgspec

from raftctl.controller.flusher.protocol import FlusherFiles
from raftctl.controller.process.crash_loop import STARTS_VARIABLE
from raftctl.errors import HostError
from raftctl.member_files.layout import HostLayout

DROP_IN_DIRECTORY: Final = "/etc/systemd/system"
# Then the unit kills mysqld, so this must catch only a pre-stop command that hangs. The command's own deadlines add
# up to about a minute, and on an overloaded host its start alone can take as long.
STOP_SECONDS: Final = 300
_LOCAL_PROGRAMS: Final = ("/usr/local/bin", "/usr/local/sbin", "/usr/local/lib", "/usr/local/etc")
NICE: Final = -10  # CPU priority of the controller, the watchdog, the flusher and the pre-stop command
# Sets `born` to the start time of the main process, field 22 in proc_pid_stat(5). It forks nothing, and keeps the last
# value if the file is unreadable: only the proof that the pid belongs to another process may prevent the kill.
_LOOK: Final = 'look() { read -r stat <"/proc/$$MAINPID/stat"; set -- $${stat##*) }; born=$${20}; }'

_CONFINEMENT: Final = """\
NoNewPrivileges=yes
ProtectSystem=full
PrivateDevices=yes
ProtectKernelTunables=yes
ProtectKernelModules=yes
ProtectControlGroups=yes
RestrictNamespaces=yes
RestrictRealtime=yes
RestrictSUIDSGID=yes
LockPersonality=yes
SystemCallArchitectures=native
SystemCallFilter=@system-service
SystemCallErrorNumber=EPERM
UMask=0077
"""
_HARDENING: Final = f"""\
# CAP_KILL and CAP_DAC_OVERRIDE: mysqld and its files belong to the user mysql
# CAP_NET_ADMIN, CAP_NET_RAW and AF_PACKET: to set and announce a virtual IP, which can be configured at any time
CapabilityBoundingSet=CAP_KILL CAP_DAC_OVERRIDE CAP_CHOWN CAP_FOWNER CAP_NET_ADMIN CAP_NET_RAW
RestrictAddressFamilies=AF_INET AF_INET6 AF_UNIX AF_NETLINK AF_PACKET
{_CONFINEMENT}"""


class Needs(msgspec.Struct, frozen=True, kw_only=True):
    """What the units must allow on one host.

    `reads`: every path that raftctl uses, and every symbolic link on the way there. `writes`: the directories that it
    writes to, without links. `restarts_always`: mysqld's own unit has Restart=always."""

    reads: tuple[str, ...] = ()
    writes: tuple[str, ...] = ()
    restarts_always: bool = False


_USUAL: Final = Needs()
_FILE_ACCESS: Final = ("PrivateTmp=", "ProtectHome=", "ReadWritePaths=", "ReadOnlyPaths=")


def file_access(needs: Needs) -> str:
    """Return the lines that hide from raftctl what it does not need. Raises HostError.

    They never name the socket: a mount would keep the old file after mysqld has replaced it."""
    lines = [
        f"PrivateTmp={'no' if any(_is_in(path, '/tmp', '/var/tmp') for path in needs.reads) else 'yes'}",  # noqa: S108
        f"ProtectHome={'no' if any(_is_in(path, '/home', '/root', '/run/user') for path in needs.reads) else 'yes'}",
    ]
    # All of /usr/local, because the upgrade of a tarball points /usr/local/mysql at a new directory.
    protected = [path for path in needs.writes if _is_in(path, "/usr", "/etc", "/boot", "/efi")]
    if any(_is_in(path, "/usr/local") for path in protected):
        lines += ["ReadWritePaths=/usr/local", f"ReadOnlyPaths={' '.join(f'-{path}' for path in _LOCAL_PROGRAMS)}"]
    others = [path for path in protected if _is_in(path, *_LOCAL_PROGRAMS) or not _is_in(path, "/usr/local")]
    lines += [f"ReadWritePaths={_word(f'-{path}')}" for path in sorted(others)]
    return "".join(f"{line}\n" for line in lines)


def file_access_of(unit: str) -> set[str]:
    """Return the lines of `file_access` in the text of a unit."""
    return {line for line in unit.splitlines() if line.startswith(_FILE_ACCESS)}


def _is_in(path: str, *directories: str) -> bool:
    return f"{path}/".startswith(tuple(f"{directory}/" for directory in directories))


def _text(path: str) -> str:
    """Return `path` as the whole value of a setting."""
    if not path.isprintable():  # a line break could add any setting
        raise HostError(f"the path {path!r} cannot be written to a systemd unit", hint="rename it")
    return path.replace("%", "%%")


def _word(path: str) -> str:
    """Return `path` as one word of a list, see systemd.syntax(7)."""
    text = _text(path)
    return text if re.fullmatch(r"[\w/.%+@-]+", text) else '"' + re.sub(r'["\\]', r"\\\g<0>", text) + '"'


def _argument(path: str) -> str:
    return _word(path).replace("$", "$$")


def _restarts(name: str) -> str:
    return f"""\
Restart=always
RestartSec=200ms
# the program counts its starts there, and pauses in a crash loop
RuntimeDirectory={name}
RuntimeDirectoryPreserve=restart
Environment={STARTS_VARIABLE}=/run/{name}/starts
"""


def controller_unit(layout: HostLayout, program: str, needs: Needs = _USUAL, name: str = "raftctl-controller") -> str:
    """Return the controller's systemd unit. `program` is the path of raftctl, `name` that of the unit.

    The controller counts as started when its API listens. systemd restarts it if its keep-alive messages stop."""
    return f"""\
[Unit]
Description=raftctl controller
# in a shutdown, the watchdog stops last
After=network-online.target raftctl-watchdog.service
Wants=network-online.target
ConditionPathExists={_text(layout.config)}
StartLimitIntervalSec=0

[Service]
Type=notify
NotifyAccess=main
ExecStart={program} controller run --config {_argument(layout.config)}
{_restarts(name)}WatchdogSec=10s
TimeoutStartSec=10min
TimeoutStopSec=15s
KillMode=mixed
# elections must not wait for other processes; if memory runs out, the kernel kills other processes first
Nice={NICE}
OOMScoreAdjust=-900
# the kernel may kill the process that sends notifications: the controller goes on
OOMPolicy=continue
{_HARDENING}{file_access(needs)}
[Install]
WantedBy=multi-user.target
"""


def watchdog_unit(layout: HostLayout, program: str, needs: Needs = _USUAL) -> str:
    """Return the watchdog's systemd unit file."""
    return f"""\
[Unit]
Description=raftctl watchdog: fences MySQL when the controller is gone
ConditionPathExists={_text(layout.config)}
StartLimitIntervalSec=0

[Service]
ExecStart={program} controller watchdog --config {_argument(layout.config)}
{_restarts("raftctl-watchdog")}TimeoutStopSec=5s
Nice={NICE}
OOMScoreAdjust=-950
# it locks itself in memory, because fencing must not wait for a disk
LimitMEMLOCK=infinity
{_HARDENING}{file_access(needs)}
[Install]
WantedBy=multi-user.target
"""


def flusher_orders(layout: HostLayout) -> str:
    """Return the file without which the flusher does not start. The controller writes it."""
    return str(FlusherFiles(layout.state).orders)


def flusher_unit(layout: HostLayout, program: str, needs: Needs = _USUAL) -> str:
    """Return the flusher's systemd unit file. It starts with mysqld or by the controller, and outlives both (R14)."""
    return f"""\
[Unit]
Description=raftctl flusher: holds MySQL's acknowledgements until the relay log is on disk
# in a shutdown, it stops after the controller and mysqld
Before=raftctl-controller.service
ConditionPathExists={_text(layout.config)}
ConditionPathExists={_text(flusher_orders(layout))}
StartLimitIntervalSec=0

[Service]
ExecStart={program} controller flusher --config {_argument(layout.config)}
{_restarts("raftctl-flusher")}TimeoutStopSec=5s
# each commit of the primary waits for it
Nice={NICE}
OOMScoreAdjust=-900
# mysqld's files belong to the user mysql
CapabilityBoundingSet=CAP_DAC_OVERRIDE
RestrictAddressFamilies=AF_INET AF_INET6 AF_UNIX AF_NETLINK
{_CONFINEMENT}{file_access(needs)}"""


def mysqld_drop_in(layout: HostLayout, program: str, needs: Needs = _USUAL) -> str:
    """Return the systemd drop-in for MySQL's unit.

    The controller starts before mysqld and stops after it. mysqld can start or stop safely only with its help."""
    run = f"{program} controller"
    pre_stop = f'nice -n {NICE} timeout {STOP_SECONDS} {run} pre-stop --config "$$0" --timeout 20'
    restart = "" if needs.restarts_always else "Restart=on-failure\n"
    kill = 'look; test "$$born" != "$$first" || kill -KILL "$$MAINPID"'
    stop = f'test -n "$$MAINPID" || exit 0; {_LOOK}; look; first=$$born; {pre_stop} || {{ {kill}; }}'
    return f"""\
[Unit]
After=raftctl-controller.service raftctl-flusher.service network-online.target
Wants=raftctl-controller.service raftctl-flusher.service
# The pre-start check may wait for the network, so multi-user.target must not wait for this unit (systemd.target(5)).
# A service's usual dependencies are named instead.
DefaultDependencies=no
Requires=sysinit.target
After=sysinit.target basic.target
Conflicts=shutdown.target
Before=shutdown.target
StartLimitIntervalSec=0

[Service]
{restart}RestartSec=200ms
# Some packages give up after a failed start, for example without memory, or end a long crash recovery.
RestartPreventExitStatus=
TimeoutStartSec=infinity
# Without this, mysqld does not start again after a CLONE. MySQL's own unit has it, too.
Environment=MYSQLD_PARENT_PID=1
# After a crash, mysqld starts only when its unacknowledged transactions are known (rule R9). "+" means: as root.
ExecStartPre=-+{run} pre-start --config {_argument(layout.config)}
# SIGTERM would confirm commits that nobody acknowledged: switch over first, or else use SIGKILL (rule R8).
# Without MAINPID, mysqld has already ended. Without the priority, a busy mysqld could starve the command.
# systemd sets MAINPID when the command begins. Minutes later, a process with another start time may have that pid.
# The unit's own ExecStop would run first, and shut the primary down.
ExecStop=
ExecStop=+/bin/sh -c '{stop}' {_argument(layout.config)}
# A shorter limit could end the switchover with SIGTERM, or kill mysqld while it flushes a large buffer pool.
# Without any limit, a shutdown that hangs would never end.
TimeoutStopSec=2h
"""
