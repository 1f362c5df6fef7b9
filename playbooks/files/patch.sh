#!/bin/sh
# Usage: patch.sh PACKAGE... Upgrades all packages but these. Its last line is `changed` if it has upgraded any.
# The exceptions hold only for this call, so an interruption leaves no package on hold.
set -eu
export LC_ALL=C

with_apt() {
  export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1  # Ubuntu's needrestart would restart mysqld
  pins=$(mktemp)
  trap 'rm -f "$pins"' EXIT
  for package; do
    dpkg-query --show --showformat='Package: ${Package}\nPin: version ${Version}\nPin-Priority: 1001\n\n' "$package"
  done >"$pins"
  [ ! -f /etc/apt/preferences ] || cat /etc/apt/preferences >>"$pins"
  before=$(dpkg-query --show)
  apt-get -q -o APT::Update::Error-Mode=any update
  # A new kernel is a new package.
  apt-get -q -y -o Dir::Etc::Preferences="$pins" -o DPkg::Lock::Timeout=600 \
    -o DPkg::Options::=--force-confdef -o DPkg::Options::=--force-confold upgrade --with-new-pkgs
  [ "$before" = "$(dpkg-query --show)" ] || echo changed
}

with_dnf() {
  for package; do
    shift
    set -- "$@" "--exclude=$package"
  done
  before=$(rpm --query --all | sort)
  dnf --assumeyes --refresh --nobest "$@" upgrade  # --nobest: a package that must match MySQL's version stays, too
  [ "$before" = "$(rpm --query --all | sort)" ] || echo changed
}

if command -v apt-get >/dev/null; then with_apt "$@"; else with_dnf "$@"; fi </dev/null
