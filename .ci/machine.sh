# shellcheck shell=bash
# What `.ci/run` and `.ci/shard` need of the machine. They source this file in the project's directory.

fail() { echo "$0: $*" >&2; exit 1; }
step() { printf '\n=== %d:%02d %s\n' $((SECONDS / 60)) $((SECONDS % 60)) "$*"; }

[ "$(id -u)" = 0 ] || fail "network namespaces and container hosts need root; without it, run \`make test\`"
command -v micromamba >/dev/null || fail "micromamba is not on the PATH; it fetches MySQL 8.0 and 8.4 from conda-forge"

# Tests put their files into memory if it has room: there is nothing to keep, and a shared disk is slow.
if [ "$(df --output=avail /dev/shm | tail -n 1)" -gt 12000000 ] && ! findmnt -no OPTIONS /dev/shm | grep -q noexec; then
  export TMPDIR=/dev/shm
fi

engine_directory=''
end_what_was_started() {
  local pid deadline=$((SECONDS + 30))
  for pid in $(jobs -pr | tac); do  # the Docker engine after what uses it
    kill "$pid" 2>/dev/null || continue
    while kill -0 "$pid" 2>/dev/null && [ $SECONDS -lt $deadline ]; do sleep 0.2; done
    kill -KILL "$pid" 2>/dev/null || true
  done
  [ -n "$engine_directory" ] || return 0
  umount "$engine_directory"/run/netns/* 2>/dev/null || true  # dockerd leaves its own network namespace mounted there
  rm -rf "$engine_directory" || true
}
trap end_what_was_started EXIT

engine_answers() { timeout 20 docker info >/dev/null 2>&1; }

# A Docker engine of this run's own, gone at its end. Fails where there may be none: in most containers, for example.
start_engine() {
  command -v dockerd >/dev/null || return 1
  engine_directory=$(mktemp -d --tmpdir raftctl-engine.XXXXXX)
  local socket="$engine_directory/docker.sock" deadline=$((SECONDS + 60))
  # no bridge of its own: the test hosts' network is made by the tests; no control group of its own: all the hosts together
  # would get no more of the processors than one session of the tests beside them
  dockerd --host "unix://$socket" --data-root "$engine_directory/data" --exec-root "$engine_directory/run" \
    --pidfile "$engine_directory/pid" --bridge none --cgroup-parent / >"$engine_directory/log" 2>&1 &
  local engine_pid=$!
  until DOCKER_HOST="unix://$socket" engine_answers; do
    if ! kill -0 "$engine_pid" 2>/dev/null || [ $SECONDS -ge $deadline ]; then
      tail -n 3 "$engine_directory/log"
      return 1
    fi
    sleep 0.5
  done
  export DOCKER_HOST="unix://$socket"
}

apt_get() { DEBIAN_FRONTEND=noninteractive apt-get -y -qq --no-install-recommends -o Acquire::Retries=3 "$@" >/dev/null; }

# Each argument is PROGRAM:PACKAGE or /FILE:PACKAGE. Installs the packages whose program or file is missing.
install_missing() {
  local need missing=()
  for need in "$@"; do
    command -v "${need%:*}" >/dev/null || compgen -G "${need%:*}" >/dev/null || missing+=("${need#*:}")
  done
  [ ${#missing[@]} = 0 ] || { apt_get update && apt_get install "${missing[@]}"; }
}

# Installs what network namespaces and container hosts need, and starts a Docker engine unless one answers.
prepare_hosts() {
  local needs=(ip:iproute2 ssh-keygen:openssh-client debootstrap:debootstrap)
  engine_answers || needs+=(dockerd:docker.io iptables:iptables)
  install_missing "${needs[@]}"
  install_missing docker:docker-cli  # from Debian 13 on, a package of its own
  engine_answers || start_engine || fail "no Docker engine can be started here; the tests on container hosts need one"
}

# For downloads. No test is ever repeated.
twice() { "$@" || "$@"; }

fetch_mysql() { twice .venv/bin/python -c 'from raftctl.sandbox.distribution import find_or_fetch; find_or_fetch()'; }
fetch_restic() { twice .venv/bin/python -m raftctl.sandbox.restic >/dev/null; }
