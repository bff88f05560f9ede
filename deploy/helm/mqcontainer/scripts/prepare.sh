#!/bin/bash
# Runs before the server starts in a new pod. It copies the pod's files, and refuses to open a store that was secured
# or to abandon a broker.
set -eu

# The pod keeps its own copy, because a later version of the ConfigMap may need another image or Secret.
cp /etc/mqcontainer/installed/* /etc/mqcontainer/config
cd /etc/mqcontainer/config
# shellcheck source-path=SCRIPTDIR
source ./common.sh

store=/home/rocketmq/store
marker=$store/access-control

# Prints the parts that required credentials when this store last ran.
secured_before() {
  if [ -e "$marker" ]; then
    cat "$marker"
  # Older charts wrote no marker, and a backup has none. A negative stamp marks a user that the configuration created,
  # as security.secretName does. That proves nothing if the configuration still has such a user, because it also has
  # one while a cluster is being closed in stages.
  elif grep -qs '"since":-' "$store"/*/config/users.json &&
    ! grep -qE '^(initAuthenticationUser|innerClientAuthenticationCredentials|migrateAuthFromV1Enabled|directory) =' \
      "$POD_NAME.toml"; then
    echo brokers
  fi
}

# Copies the file $1 to $2. A full disk must not keep the server from starting, because the server is what frees space.
record() {
  cmp -s "$1" "$2" || { cp "$1" "$2.new" && sync "$2.new" && mv "$2.new" "$2"; } ||
    echo "warning: cannot write $2, so it does not record the current values. The next pod tries again." >&2
}

# No server runs during a recovery. A record of an open store would be wrong for a secured backup that is restored now.
if [ -n "$RECOVERY" ]; then
  [ -s "$marker" ] || rm -f "$marker"
  exit 0
fi

check_image "this pod does not start"

opened=$(opened_parts "$(secured_before)")
if [ -n "$opened" ] && [ -z "$ALLOW_TURNING_OFF" ]; then
  fail "this pod does not start, because it would turn off access control on a store that was secured ($opened)." \
    "Restore the former security values, or set security.allowTurningOff=true."
fi

check_placement "$store/placement" "this pod does not start"

record secured "$marker"
record placement "$store/placement"
