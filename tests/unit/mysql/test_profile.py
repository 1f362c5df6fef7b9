"""Each engine's profile agrees with the option file that bootstrap writes from it."""

from __future__ import annotations

import pytest

from raftctl.cluster.state import Engine
from raftctl.mysql.profile import profile_for
from raftctl.mysql.server_config import member_settings


@pytest.mark.parametrize("engine", Engine)
def test_the_option_file_loads_exactly_the_plugins_that_the_checks_require(engine: Engine) -> None:
    profile = profile_for(engine)
    settings = member_settings(
        version=profile.minimum_version,
        server_id=1,
        report_host="h",
        report_port=1,
        admin_port=2,
        engine_options=profile.options,
    )
    loaded = [file for setting in settings if setting.name == "plugin_load_add" for file in setting.value.split(";")]
    assert profile.engine is engine
    assert loaded == list(profile.plugins.values())
