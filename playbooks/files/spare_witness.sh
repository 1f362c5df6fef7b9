#!/bin/sh
# Fails, and says why, unless each cluster with a controller on this host is healthy and could do without it.
# It asks the host's own controllers, so it also finds clusters that the run leaves out, or that another inventory has.
asked=0 needed=0
for unit in /usr/local/lib/systemd/system/raftctl-controller*.service; do
  [ -f "$unit" ] || continue
  program=$(sed -n 's/^ExecStart=\([^ ]*\) controller run .*/\1/p' "$unit")
  config=$(sed -n 's/^ConditionPathExists=//p' "$unit" | sed 's/%%/%/g')
  [ -f "$config" ] || continue  # its member was removed
  member=$(sed -n "s/^node: ['\"]\{0,1\}\([^'\"]*\).*/\1/p" "$config")
  asked=1
  if ! "$program" -i "$config" check availability </dev/null; then
    needed=1
  elif ! "$program" -i "$config" -o json explain "$member" </dev/null | grep -q '"serving": *true'; then
    echo "writes would stop without $member"
    needed=1
  fi
done
[ $asked = 1 ] || { echo "this host has no controller"; exit 1; }
exit $needed
