"""What `raftctl restart` finds out about the program of a running server."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

from raftctl.bootstrap.checks.startup import Startup
from raftctl.hosts.local import LocalHost
from raftctl.operations import restart

LISTEN = "import socket; s = socket.socket(socket.AF_UNIX); s.bind('socket'); s.listen(9); print(); open(0).read()"


def test_a_program_that_a_package_has_replaced_gives_a_warning(tmp_path: Path, monkeypatch) -> None:
    """A copy of Python listens at the socket, because the test must not replace the real mysqld."""
    program = tmp_path / "mysqld"
    shutil.copy(sys.executable, program)
    monkeypatch.chdir(tmp_path)  # the path of a socket must be short
    host = SimpleNamespace(name="db2", mysql_socket="socket")
    monkeypatch.setattr(restart, "located", lambda _: host)
    monkeypatch.setattr(restart, "reach", lambda _: LocalHost("db2"))
    monkeypatch.setattr(restart, "startup_error", lambda *_: None)
    variables = {"basedir": "/nowhere", "admin_port": "33062", "version": "8.4.3", "socket": "socket"}
    variables["datadir"] = "/nowhere"
    monkeypatch.setattr(restart.Mysqld, "_variables", lambda *_: variables)
    command = [program, "-uc", LISTEN, "--no-defaults"]
    environment = {"PYTHONHOME": sys.base_prefix, "LD_LIBRARY_PATH": f"{sys.base_prefix}/lib"}
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment) as server:
        monkeypatch.setattr(restart, "services_of", lambda _: SimpleNamespace(main_pid=lambda *_, **__: server.pid))
        assert server.stdout.readline() == b"\n"
        mysqld = restart.Mysqld(host)
        assert mysqld.check(None, is_down=False) is None
        Path(shutil.copy(program, tmp_path / "new")).replace(program)
        assert "upgrade" in mysqld.check(None, is_down=False)


def test_a_name_for_the_relay_log_that_the_restart_will_not_use_gives_a_warning(monkeypatch) -> None:
    files = {"/etc/my.cnf": b"[mysqld]\nrelay_log = /fast/relay\n", "/etc/zz-raftctl.cnf": b"[mysqld]\nrelay_log = r\n"}
    monkeypatch.setattr(restart, "located", lambda host: host)
    monkeypatch.setattr(restart, "reach", lambda _: None)
    monkeypatch.setattr(restart, "services_of", lambda _: SimpleNamespace(main_pid=lambda *_, **__: 1))
    monkeypatch.setattr(restart, "startup_error", lambda *_: None)
    monkeypatch.setattr(restart, "read_startup", lambda *_: Startup(places=tuple(files), files=files))
    monkeypatch.setattr(restart.Mysqld, "_variables", lambda *_: {"version": "8.4.3", "datadir": "/data/"})
    mysqld = restart.Mysqld(SimpleNamespace(name="db2", mysql_socket="socket"))
    assert "/fast/relay" in mysqld.check(None, is_down=False)
