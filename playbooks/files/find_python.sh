#!/bin/sh
# Usage: find_python.sh MINOR PACKAGE. If the default python3 is older than 3.MINOR, prints python=PATH for another one.
# If there is none, installs PACKAGE with dnf, unless that is empty.
minor=$1 package=$2

suits() { "$1" -c "import sys; sys.exit(sys.version_info < (3, $minor))" >/dev/null 2>&1; }

search() {
  for python in python3.15 python3.14 python3.13 python3.12 python3.11 python3.10 python3.9 python3.8 /usr/lib/raftctl/python/bin/python3; do
    suits $python && echo "python=$(command -v $python)" && return
  done
}

if suits python3 || search; then exit 0; fi
if [ -n "$package" ] && command -v dnf >/dev/null && dnf --assumeyes install "$package"; then
  echo "installed=$package"
  search && exit 0
fi
echo "this Ansible needs Python 3.$minor or newer on the host. Install one (on RHEL 8: dnf install python3.11) or the raftctl package"
exit 1
