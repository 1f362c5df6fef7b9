#!/bin/sh
# Usage: dnf.sh --assumeyes|--assumeno present|latest PACKAGE... Its last line is `changed` if dnf has, or had, work to do.
answer=$1 state=$2
shift 2
export LC_ALL=C
if [ "$state" != latest ]; then
  for package; do
    shift
    { rpm --query --quiet "$package" || rpm --query --quiet --whatprovides "$package"; } </dev/null || set -- "$@" "$package"
  done
fi
[ $# -gt 0 ] || exit 0

# With --best, `install` also upgrades.
said=$(dnf "$answer" --best install "$@" 2>&1 </dev/null)
code=$?
printf '%s\n' "$said"
case "$code $answer $said" in
  '0 '*'Transaction Summary'* | '1 --assumeno '*'Transaction Summary'*'Operation aborted'*) echo changed ;;
  *) exit $code ;;
esac
