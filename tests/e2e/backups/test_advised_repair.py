"""The commands that `status` advises for a repository that the hosts cannot repair."""

from __future__ import annotations

import pytest

from raftctl.sandbox.restic import find_or_fetch_restic
from raftctl.status.model import IssueCode
from tests.support.advised import follow, shows
from tests.support.as_root import codes
from tests.support.backups import flip_bits, packs, sandbox_settings, wait_idle
from tests.support.programs.hook_programs import a_program
from tests.support.stage import CALM, start_stage

pytestmark = [pytest.mark.mysql, pytest.mark.timeout(900)]


def test_a_newer_restic_repairs_the_repository(distribution, tmp_path):
    is_old = tmp_path / "restic-is-old"
    is_old.touch()
    as_old = f'case "$*" in *" version") [ -e {is_old} ] && exec echo restic 0.16.0;; esac'
    restic = a_program(tmp_path, f'{as_old}\nexec {find_or_fetch_restic()} "$@"', "restic")
    settings = (*CALM, *sandbox_settings(tmp_path), "backup.verify_schedule=never", f"backup.restic={restic}")
    with start_stage(namespaces=False, nodes=2, witnesses=1, settings=settings) as stage:
        wait_idle(stage)
        flip_bits(packs(tmp_path / "repository"))
        assert stage.raftctl("backup", "create", timeout=400).returncode == 1
        stage.wait(lambda now: IssueCode.REPOSITORY_DAMAGED in codes(now), "the hosts have given up", timeout=240)
        is_old.unlink()
        follow(stage, IssueCode.REPOSITORY_DAMAGED, "backup expire --repair", "backup create")
        # That backup's trial restore began with the earlier one, which has lost data for good.
        follow(stage, IssueCode.VERIFICATION_FAILED, "backup create")
        wait_idle(stage)
        shows(stage, "backup verify")
        shows(stage, "backup list")
