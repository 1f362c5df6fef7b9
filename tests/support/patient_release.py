"""The command line of raftctl 1.3.0, with today's deadlines for a command and a login on a host.

That release gives `systemctl` and a login 5 s, which an emulated machine often misses. Only this process is changed:
what it installs on the hosts is the release as it was. Run this file in `Release.environment`."""

from raftctl.__main__ import main
from raftctl.hosts.ssh import connection
from raftctl.hosts.ssh.host import SSHHost
from raftctl.mysql.connection import client

COMMAND_SECONDS, LOGIN_SECONDS = 180.0, 30.0
hasty_run, hasty_connect = SSHHost.run, client._connect


def run(host, argv, *, timeout, **options):
    return hasty_run(host, argv, timeout=max(timeout, COMMAND_SECONDS), **options)


def connect(endpoint, *, connect_timeout, timeout):
    return hasty_connect(endpoint, connect_timeout=max(connect_timeout, LOGIN_SECONDS), timeout=timeout)


if __name__ == "__main__":
    SSHHost.run, client._connect, connection.CONNECT_SECONDS = run, connect, LOGIN_SECONDS
    main()
