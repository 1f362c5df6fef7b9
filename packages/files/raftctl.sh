#!/bin/sh
# Starts raftctl with the Python beside it. python/bin/python3 explains the options.
raftctl_script=$(command -p readlink -f -- "$0") || exit 127
unset PYTHONEXECUTABLE __PYVENV_LAUNCHER__  # meant for macOS; Python reads these two in spite of -I
exec "${raftctl_script%/*}/python/bin/python@VERSION@" -I -B -m raftctl "$@"
