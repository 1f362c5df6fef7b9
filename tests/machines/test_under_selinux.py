"""The life of a cluster, with a machine on which SELinux enforces Debian's policy."""

from __future__ import annotations

import pytest

from tests.machines.life import after_quick_start
from tests.machines.stages import STAGES

pytestmark = [pytest.mark.docker, pytest.mark.long, pytest.mark.timeout(3600)]


@pytest.fixture(scope="module")
def life(tmp_path_factory, distribution):
    directory = tmp_path_factory.mktemp("life")
    with after_quick_start(directory, distribution, subnet="10.213.172", security="selinux") as started:
        yield started


@pytest.mark.parametrize("stage", STAGES)
def test_no_row_is_lost_and_nothing_is_denied(life, stage):
    life.check_stage(stage)
