"""A host finds each job by the name that the administrator's machine sends."""

from __future__ import annotations

import importlib
import pkgutil

from raftctl import backup
from raftctl.backup.host_process import job_class, module_of
from raftctl.backup.jobs import Job


def test_each_job_is_found_by_its_name():
    for module in pkgutil.walk_packages(backup.__path__, f"{backup.__name__}."):
        importlib.import_module(module.name)
    jobs = [kind for kind in Job.__subclasses__() if kind.__module__.startswith("raftctl.")]
    assert any("." in module_of(kind) for kind in jobs)
    assert [job_class(module_of(kind), kind.__name__) for kind in jobs] == jobs
