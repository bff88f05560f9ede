#!/bin/bash
# Runs beside a starting server in a release of more than three pods. The pod is not ready until this has ended.
#
# Kubernetes starts an added pod before it replaces the others, whose files therefore do not list its NameServer yet.
# The Service would send clients to a NameServer that knows none of their topics.
set -eu
# shellcheck source-path=SCRIPTDIR
source "$(dirname "$0")/common.sh"

TIME_LIMIT_SECONDS=${TIME_LIMIT_SECONDS:-300}

ordinal=${POD_NAME##*-}
((ordinal >= 3)) || exit 0
IFS=';' read -ra namesrvs <<<"$NAMESRV_ADDR"

# Makes the brokers of the earlier pods register here. A pod that lists this NameServer may also list later ones.
announce_namesrv() {
  local namesrv container settings
  for namesrv in "${namesrvs[@]:0:ordinal}"; do
    container=${namesrv%:*}:$ADMIN_PORT
    settings=$(mqcontainer mqadmin getBrokerConfig -b "$container") || continue
    [[ $settings = *"${namesrvs[ordinal]}"* ]] ||
      mqcontainer mqadmin updateBrokerConfig -b "$container" -k namesrvAddr -v "$NAMESRV_ADDR" || true
  done
}

# Prints the broker names that have a master at the NameServers $1. Fails if none of those responds.
masters_at() {
  mqcontainer mqadmin clusterList -n "$1" | awk '$3 == "0" { print $2 } END { exit !NR }'
}

knows_all_masters() {
  local expected known broker
  expected=$(masters_at "${namesrvs[0]};${namesrvs[1]};${namesrvs[2]}") || return
  known=$(masters_at "${namesrvs[ordinal]}") || return
  for broker in $expected; do
    grep -qFx "$broker" <<<"$known" || return
  done
}

until output=$({ announce_namesrv && knows_all_masters; } 2>&1); do
  ((SECONDS < TIME_LIMIT_SECONDS)) || fail "this pod restarts, because its NameServer may lack brokers. Check that" \
    "the first three pods run, and that they and this pod can reach each other. $output"
  sleep 2
done
