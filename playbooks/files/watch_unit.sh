#!/bin/sh
# Usage: watch_unit.sh UNIT started|stopped LIMIT_SECONDS STILL_SECONDS
# Waits until MySQL's unit has settled, and prints its state. A limit of 0 means none. Gives up if mysqld has moved
# almost no data for STILL_SECONDS: crash recovery, an upgrade and a shutdown all read or write files.
unit=$1 wanted=$2 limit=$3 patience=$4
waited=0 still=0 before=''

value() { printf '%s\n' "$shown" | sed -n "s/^$1=//p"; }

while :; do
  shown=$(timeout 300 systemctl show --property=ActiveState,SubState,Job,NRestarts,StatusText,MainPID "$unit") || exit
  case $(value Job)$(value ActiveState) in active | inactive | failed) break ;; esac
  restarts=$(value NRestarts)
  [ "$wanted" = started ] && [ "${restarts:-0}" -ge 3 ] && break
  moved=$(awk '/char|_bytes/ { sum += $2 } END { print int(sum / 16777216) }' "/proc/$(value MainPID)/io" 2>/dev/null)
  [ "$moved" = "$before" ] || still=0 before=$moved
  if [ "$limit" -gt 0 ]; then [ "$waited" -lt "$limit" ]; else [ "$still" -lt "$patience" ]; fi || break
  sleep 1
  waited=$((waited + 1)) still=$((still + 1))
done
printf '%s\n' "$shown"
