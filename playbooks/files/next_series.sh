#!/bin/sh
# Usage: next_series.sh PACKAGE... Prints the series of the MySQL server that an upgrade of these would install, such as 8.4.
export LC_ALL=C
if command -v dnf >/dev/null; then
  dnf --assumeno --best install "$@"
else
  apt-get --simulate install "$@" | sed -n 's/^Inst \([^ ]*\)[^(]*(/ \1 any /p'
fi </dev/null | tr -s ' \n' '  ' |  # dnf wraps long lines
  grep -Eo ' (mysql|percona-server)[a-z-]*-server[^ ]* [a-z][^ ]* ([0-9]+:)?[0-9]+\.[0-9]+' | sed 's/.*[ :]//' | sort -V | tail -n 1
