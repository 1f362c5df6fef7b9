#!/bin/sh
# Starts raftctl with the Python beside it. python/bin/python3 explains the options.
self=$(command -p readlink -f -- "$0") || exit 127
exec "${self%/*}/python/bin/python@VERSION@" -I -B -m raftctl "$@"
