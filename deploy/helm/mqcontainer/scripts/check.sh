#!/bin/sh
# Runs with the new image before Helm changes anything. If it fails, the installed release stays as it is.
# templates/hooks.yaml sets the variables, and puts the new files into the working directory.
set -eu

for file in *.toml; do
  # An outage of the bucket must not block an upgrade or a rollback. Images without the archive lack the option.
  mqcontainer check --config "$file" ${HAS_BUCKET:+--skip-bucket} >/dev/null
done
[ ! -e definitions ] || mqcontainer definitions check definitions

for broker in $REMOVED_BROKERS; do
  # The installed files tell whether the broker still exists. The NameServers would also omit one that is only down.
  grep -qsFx "brokerName = \"$broker\"" /etc/mqcontainer/installed/*.toml || continue
  if ! mqcontainer broker drain "$broker" --wait "$DRAIN_TIMEOUT" ${DRAIN_IGNORE:+--ignore "$DRAIN_IGNORE"}; then
    echo "error: $broker was not removed. Run \"mqcontainer broker drain $broker --wait\" in a pod and repeat the" \
      "upgrade, or keep the broker with \"mqcontainer broker resume $broker\". Untracked messages and dead" \
      "letters stay until brokerRemoval.ignore names them." >&2
    exit 1
  fi
done
