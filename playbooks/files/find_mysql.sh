#!/bin/sh
# Usage: find_mysql.sh UNIT SOCKET. Finds the one that is empty, and MySQL's programs. Prints NAME=VALUE lines.
unit=$1 socket=$2

property() { systemctl show --property="$2" --value "$1" 2>/dev/null </dev/null; }

usual_unit() {
  for state in ActiveState=active LoadState=loaded; do
    for name in mysql.service mysqld.service; do
      # Id: one name may be an alias of the other
      [ "$(property $name "${state%=*}")" = "${state#*=}" ] && property $name Id && return
    done
  done
}

# Only a socket that the unit listens on. Anybody could create /tmp/mysql.sock, and would get the password.
listening_socket() {
  group=$(property "$unit" ControlGroup)
  [ -n "$group" ] || return
  inodes=$(grep -ls ":$group\$" /proc/[0-9]*/cgroup | while read -r file; do
    find "${file%/cgroup}/fd" -lname 'socket:*' -printf '%l ' 2>/dev/null
  done)
  while read -r _ _ _ flags _ _ inode path; do
    case "$flags $path" in *mysqlx*) ;; '00010000 /'*)
      case $inodes in *"[$inode]"*) echo "$path" && return ;; esac
    esac
  done < /proc/net/unix
}

[ -n "$unit" ] || unit=$(usual_unit)
[ -n "$socket" ] || socket=$(listening_socket)
echo "service=${unit:-mysql.service}"
echo "socket=${socket:-/run/mysqld/mysqld.sock}"
echo "load_state=$(property "$unit" LoadState)"
echo "user=$(property "$unit" User)"

# The programs beside the unit's mysqld come first: they have its version.
beside=$(property "$unit" ExecStart | sed -n 's|^{ path=\(/[^;]*\)/mysqld\(_safe\)\{0,1\} ;.*|\1|p' | head -n 1)
for program in mysql mysqladmin mysqlcheck mysqld; do
  echo "$program=$(PATH=${beside:+$beside:}$PATH:/usr/sbin:/usr/libexec:/usr/local/mysql/bin; command -v $program || echo $program)"
done
