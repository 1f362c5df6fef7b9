#!/bin/sh
# -I ignores PYTHON* variables, the user's libraries and the current directory. The variables stay as they are, because
# Ansible or a hook may need them. -B writes no file into a directory that a package owns.
raftctl_script=$0
[ ! -L "$raftctl_script" ] || raftctl_script=$(command -p readlink -f -- "$raftctl_script") || exit 127
unset PYTHONEXECUTABLE __PYVENV_LAUNCHER__  # meant for macOS; Python reads these two in spite of -I
exec "${raftctl_script%/*}/python@VERSION@" -I -B "$@"
