#!/bin/bash
# Runs with the new image before Helm changes anything. If it fails, the installed release stays as it is.
# templates/check-job.yaml sets the variables, and puts the new files into the working directory.
set -eu
# shellcheck source-path=SCRIPTDIR
source ./common.sh

installed=/etc/mqcontainer/installed
# Each pod has one file.
installed_pods=("$installed"/*.toml)
new_pods=(*.toml)

check_name() {
  local installed_name
  installed_name=$(head -n 1 /etc/mqcontainer/installed-name/name 2>/dev/null) || return 0
  [ "$installed_name" = "$NAME" ] || fail "this would replace the pods with ones that have empty volumes, so nothing" \
    "was changed. Set fullnameOverride=$installed_name, as in the installed release."
}

# The first pod with another id would be refused by the others, and the rollout would stop there.
check_cluster_id() {
  local id=${MQCONTAINER_CLUSTER_ID:-} installed_id
  installed_id=$(cat "$installed/cluster-id" 2>/dev/null) || return 0
  [[ -z $id || -z $installed_id || $id = "$installed_id" ]] || ((${#installed_pods[@]} == 1)) ||
    fail "the pods with the cluster id $installed_id would refuse those with $id, so nothing was changed. First" \
      "upgrade with clusterId=\"\", and set the new id when that rollout has finished."
}

check_configuration() {
  local file errors
  for file in "${new_pods[@]}"; do
    # An outage of the bucket must not block an upgrade or a rollback.
    if ! errors=$(mqcontainer check --config "$file" --skip-bucket 2>&1 >/dev/null); then
      echo "$errors" >&2
      [[ $errors != *MQCONTAINER_TRUSTED_NETWORKS* ]] ||
        echo "In this chart, set security.trustedNetworks to the pods' network, or set security.secretName." >&2
      exit 1
    fi
    [ -z "$errors" ] || echo "$errors" >&2
  done
}

# Prints what the installed release has secured. The files of older charts do not list that.
installed_secured_parts() {
  if [ -e "$installed/secured" ]; then
    cat "$installed/secured"
  else
    cat "$installed"/*-0.toml 2>/dev/null | awk '
      /^\[/ { table = $0 }
      $0 == "authenticationEnabled = true" { closed[table] = 1; print (table == "[proxy]" ? "proxy" : "brokers") }
      $0 == "authorizationEnabled = true" && closed[table] { print (table == "[proxy]" ? "proxy" : "broker") "_policies" }
      table == "[security]" && $0 == "require_credentials = true" { print "servers" }'
  fi
}

check_access_control() {
  local opened
  [ -z "$ALLOW_TURNING_OFF" ] || return 0
  opened=$(opened_parts "$(installed_secured_parts)")
  [ -z "$opened" ] || fail "this would turn off access control ($opened), so nothing was changed. If you intend" \
    "that, upgrade with security.allowTurningOff=true. After a refused rollback, first roll back to the deployed revision."
}

check_definitions() {
  [ -s definitions ] || return 0
  mqcontainer definitions check definitions
  # A rollback runs the Job of an earlier revision. Neither its passwords nor its risks may block it.
  ((REVISION > $(last_upgrade 0))) || return 0
  [ -z "$PASSWORDS" ] || run_definitions check >/dev/null
  [ -z "$ALLOW_RISKY" ] && [ -n "$(ls "$installed")" ] || return 0
  # A cluster that is down reports no risk, so that an upgrade can repair it. apply.sh refuses risky changes too.
  if run_definitions apply --dry-run 2>/dev/null | grep -F '[risk: ' >&2; then
    fail "the definitions have risky changes, so nothing was changed. Correct them, or repeat the whole upgrade" \
      "with definitions.allowRisky=true."
  fi
}

drain_removed_brokers() {
  local broker
  for broker in $REMOVED_BROKERS; do
    # The installed files tell whether the broker still exists. The NameServers would also omit one that is only down.
    grep -qsFx "brokerName = \"$broker\"" "${installed_pods[@]}" || continue
    # Each pod has a NameServer, and one that misses the drain would send producers to the broker.
    ((${#new_pods[@]} == ${#installed_pods[@]})) || fail "one upgrade cannot both remove $broker and change the" \
      "number of pods, so nothing was changed. Use two upgrades."
    mqcontainer broker drain "$broker" --wait "$DRAIN_TIMEOUT" ${DRAIN_IGNORE:+--ignore "$DRAIN_IGNORE"} ||
      fail "$broker was not removed. Run \"mqcontainer broker drain $broker --wait\" in a pod and repeat the" \
        "upgrade, or keep the broker with \"mqcontainer broker resume $broker\". Untracked messages and dead" \
        "letters stay until brokerRemoval.ignore names them."
  done
}

# Kubernetes 1.37 replaces all unready pods of the partition at once, so a bad change could reach every replica before it
# has run on one. A rollback may do that, because it is the repair. $1 is the readiness of the pods.
check_unready_pods() {
  [[ -n $REPLACES_ALL_UNREADY && ${1:PARTITION} = *N*N* ]] && ((REVISION > $(last_upgrade 0))) || return 0
  fail "Kubernetes would replace several unready pods at once, so nothing was changed. Repeat the upgrade with" \
    "rollout.partition=$((${#1} - 1)), check the last pod, and then upgrade with rollout.partition=0."
}

# Kubernetes replaces the last pod as soon as the template changes, in most versions whatever the state of the others,
# and goes on downwards whenever a pod is ready. That is safe unless a ready pod comes after one that is not.
await_safe_rollout() {
  local state previous='' since=0 needed
  # The file is missing in an install, and in releases of older charts, which lack the Services.
  [ -n "$READY_ADDRESSES" ] && [ -e "$installed/pod-checksum" ] || return 0
  [ "$(<"$installed/pod-checksum")" != "$POD_CHECKSUM" ] || return 0
  SECONDS=0
  while true; do
    # The pods that this change adds have no Service yet.
    state=$(READY_ADDRESSES=$(echo "$READY_ADDRESSES" | cut -d ' ' -f "1-${#installed_pods[@]}") readiness)
    if [ "$state" != "$previous" ]; then
      echo "The pods, starting with pod 0 (R is ready, N is not): $state"
      # All pods also appear ready between two steps of a rollout, for minReadySeconds and the time that pre-stop.sh
      # takes. No step follows that of pod 0.
      needed=$STEADY_SECONDS
      [[ $state = *N* || $previous = "N${state:1}" ]] || needed=$((needed + MAINTENANCE_SECONDS))
      previous=$state
      since=$SECONDS
    fi
    if [[ $state != *NR* ]] && ((SECONDS - since >= needed)); then
      check_unready_pods "$state"
      return 0
    fi
    # Only a safe state that began in time may outlast the timeout.
    [[ $state != *NR* ]] || since=$SECONDS
    ((since < ROLLOUT_TIMEOUT_SECONDS)) ||
      fail "this change could stop a ready pod while another is not ready, so nothing was changed. Repeat it when" \
        "the rollout has finished. If a pod stays down, see \"A pod is stuck\" in docs/deployment/kubernetes-upgrades.md." \
        "${REMOVED_BROKERS:+Brokers to be removed stay drained until you run \"mqcontainer broker resume NAME\".}"
    sleep 1
  done
}

check_image "nothing was changed"
check_name
check_cluster_id
check_placement "$installed/placement" "nothing was changed"
check_access_control
check_configuration
check_definitions
drain_removed_brokers
# This comes last, because its result holds only for a moment.
await_safe_rollout
