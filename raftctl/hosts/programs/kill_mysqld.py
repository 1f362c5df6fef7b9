"""Run `MysqldKiller.kill` from the modules on standard input, which need a recent Python."""

import sys

from raftctl.hosts.programs.sent_modules import load_sent_modules


def main() -> None:
    load_sent_modules()
    from raftctl.errors import HostError
    from raftctl.hosts.held_process import MysqldKiller
    from raftctl.hosts.services import local_services
    from raftctl.mysql.connection.admin_port import mysqld_listens

    supervisor, unit, socket, state, port, seconds = sys.argv[1:]
    services = local_services(socket_path=supervisor, mysqld_unit=unit)
    try:
        MysqldKiller(services, socket, lambda: mysqld_listens(state, int(port)), float(seconds), unit).kill()
    except HostError as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
