"""What a watcher sees of the reconciler."""

import functools
from types import SimpleNamespace


def a_mysqld(context, report=None, *, poke=lambda: None):
    mysqld = SimpleNamespace(confirmed=True, memory=SimpleNamespace(report=report, errant_to_keep=None), poke=poke)
    mysqld.watcher = functools.cache(lambda kind: kind(context, mysqld))
    return mysqld
