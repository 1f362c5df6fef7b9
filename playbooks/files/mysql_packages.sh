#!/bin/sh
# Usage: mysql_packages.sh MYSQLD. Prints the package that has this program, and the installed servers and clients that were
# built with it. Fails if no package has it.
file=$(readlink -f "$1")
if owner=$(dpkg-query --search "$file" 2>/dev/null); then
  owner=${owner%%:*}
  installed=$(dpkg-query --show --showformat='${Package} ${source:Package} ${db:Status-Status}\n' | grep ' installed$')
else
  owner=$(rpm --query --queryformat='%{NAME}' --file "$file") || exit 1
  installed=$(rpm --query --all --queryformat='%{NAME} %{SOURCERPM}\n')
fi
printf '%s\n' "$installed" | awk -v owner="$owner" '
  { source[$1] = $2 }
  END { print owner; for (name in source) if (source[name] == source[owner] && name ~ /-(server|client)/) print name }' | sort -u
