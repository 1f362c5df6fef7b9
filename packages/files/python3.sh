#!/bin/sh
# -I ignores PYTHON* variables, the user's libraries and the current directory. The variables stay as they are, because
# Ansible or a hook may need them. -B writes no file into a directory that a package owns.
self=$0
[ ! -L "$self" ] || self=$(command -p readlink -f -- "$self") || exit 127
exec "${self%/*}/python@VERSION@" -I -B "$@"
