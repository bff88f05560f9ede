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

# If exactly one of the other two pods is ready, it needs this one for elections and sends. Wait for the third, which
# helps when a pod fails during a rollout, or when check.sh has not delayed a change.
ordinal=${POD_NAME##*-}
while ((SECONDS < STOP_DELAY_SECONDS)); do
  state=$(readiness)
  case ${state:0:ordinal}${state:ordinal+1} in
    RN | NR) sleep 1 ;;
    *) break ;;
  esac
done
