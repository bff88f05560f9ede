#!/bin/bash
# Runs in a pod of the topology `colocated` before its server is told to stop.
set -eu
# shellcheck source-path=SCRIPTDIR
source "$(dirname "$0")/common.sh"

# Keep serving until the Services have dropped the pod, so that its clients reconnect to another one.
sleep 5 &

# Move the masters, and wait until direct clients have fetched their routes. If that fails, the masters hand over when
# the server stops. MAINTENANCE_SECONDS of check.sh is the most that this adds to the pause above.
timeout 50 mqcontainer maintenance on --until-restart --yes --config "$(dirname "$0")/$POD_NAME.toml" || true
wait

# The Controllers and each broker have three pods. If exactly one of the other two is ready, it needs this one for
# elections or sends.
is_needed() {
  local ordinal=${POD_NAME##*-} state pods pod others
  state=$(readiness)
  while read -r _ pods; do
    [[ ,$pods, = *,$ordinal,* ]] || continue
    others=
    for pod in ${pods//,/ }; do
      ((pod == ordinal)) || others+=${state:pod:1}
    done
    [[ $others != RN && $others != NR ]] || return 0
  done < <(echo "Controllers 0,1,2" && cat "$(dirname "$0")/placement")
  return 1
}

# Waiting for the third pod helps when it fails during a rollout, or when check.sh has not delayed a change.
while ((SECONDS < STOP_DELAY_SECONDS)) && is_needed; do
  sleep 1
done
