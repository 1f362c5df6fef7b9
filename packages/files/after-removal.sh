#!/bin/sh
# A member keeps running from /opt/raftctl. Give it back the command that `raftctl bootstrap` links there.
set -e
root=${DPKG_ROOT:-}
if [ -x "$root/opt/raftctl/raftctl" ] && [ ! -e "$root/usr/bin/raftctl" ] && [ ! -L "$root/usr/bin/raftctl" ]; then
  ln -s /opt/raftctl/raftctl "$root/usr/bin/raftctl"
fi
