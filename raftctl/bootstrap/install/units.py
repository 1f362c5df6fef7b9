"""Build the text of raftctl's systemd units, and of a drop-in for MySQL's unit.

The controller runs as root, with few capabilities and read-only system directories. It needs root to read and write
mysqld's files, and to kill mysqld. A kill through polkit, D-Bus or sudo could fail on an unhealthy host.
https://www.freedesktop.org/software/systemd/man/latest/systemd.exec.html"""

from __future__ import annotations

from typing import Final

from raftctl.member_files.layout import HostLayout

DROP_IN_DIRECTORY: Final = "/etc/systemd/system"
STOP_SECONDS: Final = 60
NICE: Final = -10  # CPU priority of the controller and the watchdog

_HARDENING: Final = """\
# CAP_KILL and CAP_DAC_OVERRIDE: mysqld and its files belong to the user mysql
CapabilityBoundingSet=CAP_KILL CAP_DAC_OVERRIDE CAP_CHOWN CAP_FOWNER
NoNewPrivileges=yes
ProtectSystem=full
ProtectHome=yes
PrivateTmp=yes
PrivateDevices=yes
ProtectKernelTunables=yes
ProtectKernelModules=yes
ProtectKernelLogs=yes
ProtectClock=yes
ProtectControlGroups=yes
ProtectHostname=yes
RestrictAddressFamilies=AF_INET AF_INET6 AF_UNIX
RestrictNamespaces=yes
RestrictRealtime=yes
RestrictSUIDSGID=yes
LockPersonality=yes
SystemCallArchitectures=native
SystemCallFilter=@system-service
SystemCallErrorNumber=EPERM
UMask=0077
"""


# Nice applies to the processes within a control group, CPUWeight between control groups.
_PRIORITY: Final = f"""\
Nice={NICE}
CPUWeight=1000
"""


def controller_unit(layout: HostLayout, program: str) -> str:
    """Return the controller's systemd unit. `program` is the path of raftctl.

    The controller counts as started when its API listens. systemd restarts it if its keep-alive messages stop."""
    return f"""\
[Unit]
Description=raftctl controller
After=network-online.target
Wants=network-online.target
ConditionPathExists={layout.config}
StartLimitIntervalSec=0

[Service]
Type=notify
NotifyAccess=main
ExecStart={program} controller run --config {layout.config}
Restart=always
RestartSec=200ms
WatchdogSec=10s
TimeoutStartSec=60s
TimeoutStopSec=15s
KillMode=mixed
# elections must not wait for other processes; if memory runs out, the kernel kills other processes first
{_PRIORITY}\
OOMScoreAdjust=-900
{_HARDENING}
[Install]
WantedBy=multi-user.target
"""


def watchdog_unit(layout: HostLayout, program: str) -> str:
    """Return the watchdog's systemd unit file."""
    return f"""\
[Unit]
Description=raftctl watchdog: fences MySQL when the controller is gone
ConditionPathExists={layout.config}
StartLimitIntervalSec=0

[Service]
ExecStart={program} controller watchdog --config {layout.config}
Restart=always
RestartSec=200ms
TimeoutStopSec=5s
{_PRIORITY}\
OOMScoreAdjust=-950
# it locks itself in memory, because fencing must not wait for a disk
LimitMEMLOCK=infinity
{_HARDENING}
[Install]
WantedBy=multi-user.target
"""


def mysqld_drop_in(layout: HostLayout, program: str) -> str:
    """Return the systemd drop-in for MySQL's unit.

    The controller starts before mysqld and stops after it. mysqld can start or stop safely only with its help."""
    run = f"{program} controller"
    pre_stop = f"timeout {STOP_SECONDS} {run} pre-stop --config {layout.config} --timeout 20"
    stop = f'test -z "$$MAINPID" || {pre_stop} || kill -KILL "$$MAINPID"'
    return f"""\
[Unit]
After=raftctl-controller.service network-online.target
Wants=raftctl-controller.service
StartLimitIntervalSec=0

[Service]
Restart=on-failure
RestartSec=200ms
# Some packages give up after a failed start, for example without memory, or end a long crash recovery.
RestartPreventExitStatus=
TimeoutStartSec=infinity
# Without this, mysqld does not start again after a CLONE. MySQL's own unit has it, too.
Environment=MYSQLD_PARENT_PID=1
# After a crash, mysqld starts only when its unacknowledged transactions are known (rule R9). "+" means: as root.
ExecStartPre=-+{run} pre-start --config {layout.config}
# SIGTERM would confirm commits that nobody acknowledged: switch over first, or else use SIGKILL (rule R8).
# Without MAINPID, mysqld has already ended.
ExecStop=+/bin/sh -c '{stop}'
TimeoutStopSec={STOP_SECONDS + 120}s
"""
