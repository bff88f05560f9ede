#!/bin/sh
# Runs after Helm has changed the resources, possibly while the pods are still being replaced. It makes the Controllers
# forget the removed brokers, and applies the definitions.
# templates/hooks.yaml sets the variables, and puts the definitions into the working directory.
set -eu

for broker in $REMOVED_BROKERS; do
  # The command refuses until the last pod that runs the broker has stopped.
  until output=$(mqcontainer broker forget "$broker" --all --yes --controller "$CONTROLLER" 2>&1); do
    case $output in
      *"does not know a broker named $broker"*) break ;;
    esac
    echo "waiting to forget $broker: $output"
    sleep 5
  done
done

[ -e definitions ] || exit 0
# An attempt fails if it meets the handover of a master, which happens twice for each replaced pod.
for attempt in 1 2 3 4 5 6 7; do
  [ "$attempt" = 1 ] || sleep 2
  mqcontainer status --wait --brokers "$REPLICA_COUNT" >/dev/null || continue
  mqcontainer definitions apply definitions ${ALLOW_RISKY:+--yes} && exit 0
done
echo "error: the definitions were not applied completely. Changes that are marked as a risk need" \
  "definitions.allowRisky=true. The other values of the release are in effect." >&2
exit 1
