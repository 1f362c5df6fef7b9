"""Measure, with coverage.py, each process of a shard that imports raftctl: controllers, watchdogs, jobs and commands.

`lines.measuring` makes Python load this file at its start, so it imports almost nothing until raftctl is imported.

coverage.py saves its data when a process exits, but tests kill these. So a thread appends the new lines to one file for
the whole shard. A killed process loses what it executed for the first time in its last `_PAUSE_SECONDS`."""

import _thread
import os
import sys
import time

LINES_VARIABLE = "SHARD_LINES"  # the file to append to
PACKAGE_VARIABLE = "SHARD_PACKAGE"  # the directory to measure; earlier releases and mutants are elsewhere
_PAUSE_SECONDS = 0.2


class _Appender:
    def __init__(self, executed, target):
        self._executed, self._target = executed, target  # by file, the lines that coverage.py has seen
        self._written = {}

    def append(self):
        grown = {
            file: lines.copy()
            for file, lines in self._executed.copy().items()
            if len(lines) > len(self._written.get(file, ()))
        }
        if not grown:
            return
        news = {file: lines - self._written.get(file, set()) for file, lines in grown.items()}
        text = "".join(f"\n{file}\t{' '.join(map(str, lines))};" for file, lines in news.items())
        try:
            with open(self._target, "ab", buffering=0) as target:  # noqa: PTH123 (pathlib is slow to import)
                target.write(text.encode())
        except OSError:  # a test has used up the descriptors, or the shard has ended
            return
        self._written.update(grown)

    def keep_appending(self):
        import signal

        signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())  # they are for the program
        while True:
            time.sleep(_PAUSE_SECONDS)
            self.append()

    def start(self):
        _thread.start_new_thread(self.keep_appending, ())


class _StartOnImport:
    """An import hook that finds nothing."""

    def find_spec(self, name, path=None, target=None):
        if name == "raftctl" and LINES_VARIABLE in os.environ and not self._is_started:
            self._is_started = True
            _measure(os.environ[PACKAGE_VARIABLE], os.environ[LINES_VARIABLE])

    _is_started = False


def _measure(package, target):
    import atexit
    import warnings

    import coverage

    measuring = coverage.Coverage(data_file=None, config_file=False, include=[f"{package}/*"])
    measuring.set_option("run:core", "sysmon")  # a line costs something only the first time
    measuring.set_option("run:disable_warnings", ["trace-changed"])
    measuring.start()
    appender = _Appender(measuring._collector.data, target)
    appender.start()
    atexit.register(appender.append)
    # Another thread may hold these at a fork. The child would then wait for ever, and so would its parent's Popen.
    for lock in (measuring._collector.data_lock, *(one.lock for one in measuring._collector.tracers)):
        os.register_at_fork(after_in_child=lock._at_fork_reinit)
    os.register_at_fork(after_in_child=appender.start)
    warnings.filterwarnings("ignore", "This process .* is multi-threaded")  # that thread holds no lock


def install():
    sys.meta_path.insert(0, _StartOnImport())
