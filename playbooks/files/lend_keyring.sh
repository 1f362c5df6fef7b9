#!/bin/sh
# Usage: lend_keyring.sh WORK DATADIR PLUGIN_DIR KEY_FILE. Runs as mysqld's user.
# Give the mysqld on the copy a keyring of its own in WORK/keyring. It writes to its keyring when it starts, and must not
# change the member's. KEY_FILE is empty if a key server has the keys.
set -eu
umask 077
work=$1 datadir=$2 plugins=$3 key_file=$4

# A keyring component reads its configuration from the plugin directory, or from the data directory. CLONE copies neither.
mkdir "$work/keyring" "$work/keyring/plugin"
ln -s "$plugins"/* "$work/keyring/plugin"
for file in "$datadir"/mysqld.my "$datadir"/component_keyring_*.cnf; do
  [ ! -f "$file" ] || cp "$file" "$work/data"
done

[ -n "$key_file" ] || exit 0
(cd "$datadir" && cp "$key_file" "$work/keyring/keys")
for file in "$work"/keyring/plugin/component_keyring_*file.cnf "$work"/data/component_keyring_*file.cnf; do
  # sed replaces a link with a file, and leaves its target alone
  [ ! -f "$file" ] || sed -i -z -E 's|("path"\s*:\s*")[^"]*|\1'"$work"'/keyring/keys|' "$file"
done
