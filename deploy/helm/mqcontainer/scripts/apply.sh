#!/bin/bash
# Runs after Helm has changed the resources, possibly while the pods are still being replaced. It makes the Controllers
# forget the removed brokers, and applies the definitions.
# templates/apply-job.yaml sets the variables, and puts the definitions into the working directory.
set -eu
# shellcheck source-path=SCRIPTDIR
source ./common.sh

TIME_LIMIT_SECONDS=${TIME_LIMIT_SECONDS:-900}

# Repeats a command until it succeeds, and prints its output whenever that changes.
retry() {
  local output previous=
  until output=$("$@" 2>&1); do
    [ "$output" = "$previous" ] || printf '%s\nTrying again.\n' "$output"
    previous=$output
    ((SECONDS < TIME_LIMIT_SECONDS)) ||
      fail "this attempt has timed out. Correct the cause above and upgrade again. The other values are in effect."
    sleep 2
  done
  echo "$output"
}

# The command refuses until the last pod that runs the broker has stopped.
forget() {
  local output status=0
  output=$(mqcontainer broker forget "$1" --all --yes --controller "$CONTROLLER" 2>&1) || status=$?
  if [[ $output = *"does not know a broker named $1"* ]]; then
    echo "The Controllers have already forgotten $1."
    return 0
  fi
  echo "$output"
  return "$status"
}

# Definitions need every broker, but not a healthy cluster: `status --wait` would also wait for the archive's bucket.
all_brokers_respond() {
  local brokers
  brokers=$(mqcontainer mqadmin clusterList) || return
  echo "$brokers" | awk -v masters="$MASTER_COUNT" -v replicas="$REPLICA_COUNT" '
    $2 ~ /^broker-[a-z]$/ { replicas--; if ($3 == 0) masters-- }
    END { exit (masters > 0 || replicas > 0) }'
}

# An attempt also fails if it meets the handover of a master, which happens twice for each replaced pod.
apply_definitions() {
  local output
  # Older definitions could shrink a topic or bring back a password.
  if [ "$(last_upgrade "$REVISION")" != "$REVISION" ]; then
    echo "The definitions are skipped after a rollback or --no-hooks. The next upgrade applies them."
    echo "If you have changed from Helm to kubectl apply, delete this Job and apply the manifests again."
  elif ! all_brokers_respond; then
    echo "Not all of the $REPLICA_COUNT masters and slaves respond yet."
    return 1
  elif output=$(run_definitions apply ${ALLOW_RISKY:+--yes} 2>&1); then
    echo "$output"
  else
    echo "$output"
    [[ -n $ALLOW_RISKY || $output != *'[risk: '* ]] ||
      echo "Changes that are marked as a risk need definitions.allowRisky=true."
    return 1
  fi
}

for broker in $REMOVED_BROKERS; do
  retry forget "$broker"
done
[ ! -s definitions ] || retry apply_definitions
