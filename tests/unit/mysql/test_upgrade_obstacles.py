"""What `doctor --upgrade-to` finds."""

from __future__ import annotations

import pytest

from raftctl.cluster.state import Engine
from raftctl.errors import UsageError
from raftctl.mysql.connection.version import MINIMUM, ServerVersion
from raftctl.mysql.option_files import option
from raftctl.mysql.profile import profile_for
from raftctl.mysql.replication.existing_setup import RunState
from raftctl.mysql.server_config import member_settings
from raftctl.mysql.upgrades import NATIVE, obstacles
from raftctl.operations.mysql_upgrade import examine_upgrade


def found(running, target, options, accounts=()):
    given = {name: option(name, value) for name, value in options.items()}
    loose, state = [given[name] for name in given if name.startswith("loose")], RunState(variables={"version": running})
    return [one.name for one in obstacles(ServerVersion.parse(target), state, [*given.values()], loose, accounts)]


@pytest.mark.parametrize(
    ("options", "names"),
    [
        ({"skip-host-cache": None, "master-info-repository": "TABLE"}, ["host_cache", "master_info_repository"]),
        ({"loose-expire-logs-days": "7", "log-slave-updates": None, "innodb_log_file_size": "1G"}, []),
        ({"early-plugin-load": "keyring_file.so"}, ["early_plugin_load"]),
        ({"authentication_policy": NATIVE}, ["authentication_policy"]),
    ],
)
def test_options(options, names):
    assert found("8.0.40", "8.4.0", options) == names


@pytest.mark.parametrize(
    ("running", "target", "names"),
    [("8.0.40", "8.4.0", []), ("8.4.2", "9.7.0", [NATIVE]), ("8.0.40", "9.7.0", ["version"]), ("8.4.2", "8.4.0", [])],
)
def test_versions_with_native_passwords_switched_on(running, target, names):
    assert found(running, target, {f"loose_{NATIVE}": "ON"}, ["app@%"]) == names


@pytest.mark.parametrize("engine", Engine)
def test_our_own_file_is_never_in_the_way(engine):
    place = {"server_id": 1, "report_host": "db1", "report_port": 1, "admin_port": 2}
    settings = member_settings(version=MINIMUM, engine_options=profile_for(engine).options, **place)
    assert found("8.4.2", "9.7.0", {one.name: one.value for one in settings}) == []


@pytest.mark.parametrize("version", ["", "8", "latest", "8.4; ls"])
def test_a_bad_version(version):
    with pytest.raises(UsageError):
        examine_upgrade(None, version)
