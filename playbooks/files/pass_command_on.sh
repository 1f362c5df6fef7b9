#!/bin/sh
# Arguments: the link that is the command, the directory of the leaving cluster's releases, and that of the units.
# If the link leads to that cluster's raftctl, points it to that of another cluster on this host, or deletes it.
# Prints what it has done.
set -eu
[ "$(readlink -- "$1" || :)" = "$2/raftctl" ] || exit 0
for unit in "$3"/raftctl-controller*.service; do
  suffix=${unit##*/raftctl-controller}
  other=${2%/*}/raftctl${suffix%.service}
  if [ "$other" != "$2" ] && [ -x "$other/raftctl" ]; then
    ln -sfvT -- "$other/raftctl" "$1"
    exit 0
  fi
done
rm -v -- "$1"
