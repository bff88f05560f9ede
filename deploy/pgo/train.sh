#!/usr/bin/env bash
# Runs the training load of profile-guided optimization: starts a temporary container on loopback with the given
# program, and sends and consumes messages with that program's `bench`. An instrumented program records its profile.
set -euo pipefail

usage() {
  cat <<EOF
Usage: $0 [--port PORT] PROGRAM

  --port PORT  The first of the 100 loopback ports that the container may use [default: 27100]
EOF
}

fail() {
  echo "$0: $1" >&2
  exit 2
}

port=27100 program=''
while [ $# -gt 0 ]; do
  case "$1" in
    --port) port=${2:?--port needs a number} && shift ;;
    -h | --help) usage && exit ;;
    -*) fail "unknown argument $1; see --help" ;;
    *) program=$(realpath -e "$1") ;;
  esac
  shift
done
[ -x "$program" ] || fail "name the program to train; see --help"
if ! [[ $port =~ ^[1-9][0-9]{0,4}$ ]] || ((port > 65435)); then
  fail "--port $port: expected a number from 1 to 65435"
fi
namesrv=127.0.0.1:$port

directory=$(mktemp -d) server=''
clean_up() {
  if [ -n "$server" ] && kill "$server" 2>/dev/null; then
    wait "$server" || true
  fi
  rm -rf "$directory"
}
trap clean_up EXIT
cd "$directory"

# Prints the table of a broker named $1 whose port is $2 above the first port. Further arguments are lines of settings.
broker_table() {
  printf '%s\n' '[[broker]]' "brokerName = \"$1\"" "listenPort = $((port + $2))" "storePathRootDir = \"store-$2\"" "${@:3}"
}

write_configuration() {
  cat <<EOF
[container]
listenPort = $((port + 1))
bindAddress = "127.0.0.1"
namesrvAddr = "$namesrv"
[namesrv]
listenPort = $port
kvConfigPath = "kvConfig.json"
[defaults]
brokerIP1 = "127.0.0.1"
mappedFileSizeCommitLog = $((64 << 20))
# An instrumented program is slow, and must not refuse sends for that reason.
waitTimeMillsInSendQueue = "1h"
osPageCacheBusyTimeOutMills = "1h"
EOF
  broker_table single 10 'flushDiskType = "ASYNC_FLUSH"'
  broker_table replicated 20 'brokerRole = "SYNC_MASTER"'
  broker_table replicated 30 'brokerRole = "SLAVE"' 'brokerId = 1'
  local member peers="n0-127.0.0.1:$((port + 42));n1-127.0.0.1:$((port + 52));n2-127.0.0.1:$((port + 62))"
  for member in 0 1 2; do
    broker_table dledger $((40 + 10 * member)) 'enableDLegerCommitLog = true' "dLegerPeers = \"$peers\"" \
      "dLegerSelfId = \"n$member\""
  done
}

# Waits until this script's own server is ready. If another process has its ports, it exits, and no load is sent.
wait_until_ready() {
  local deadline=$((SECONDS + 120))
  until [[ $(env -i "$program" health 2>&1) == *"process $server is ready"* ]]; do
    kill -0 "$server" 2>/dev/null || fail "the container did not start; if a port is in use, try --port:
$(tail -n 5 server.log)"
    ((SECONDS < deadline)) || fail "the container did not become ready:
$(tail -n 5 server.log)"
    sleep 0.5
  done
}

# Runs the load $2 with further options on the broker $1, in a topic of the broker's name.
bench() {
  echo "training $*"
  env -i "$program" bench "${@:2}" --namesrv "$namesrv" --broker "$1" --topic "$1" --warmup 0s >"$2.log" 2>&1 ||
    fail "the load failed:
$(tail -n 5 "$2.log")"
}

# The loads end after a number of messages, so that their shares of the profile do not depend on the machine's speed.
send() {
  bench "$1" send --duration 10m --messages "${@:2}"
}

write_configuration >container.toml
# The empty environment keeps out settings such as NAMESRV_ADDR and credentials.
env -i "$program" --config container.toml >server.log 2>&1 &
server=$!
wait_until_ready

send single 200000 --connections 16 --mode async
send single 50000 --connections 16
send single 100000 --connections 4 --batch 32 --size 100-2000
send single 20000 --connections 4 --mode async --topics 50 --size 100-4000
bench single consume --duration 10m --drain --connections 1
bench single consume --duration 10m --drain --group second-group
for broker in replicated dledger; do
  send $broker 30000 --connections 16 --mode async
  send $broker 3000 --connections 16
done
# A consumer that waits in long polls while a producer sends slowly.
bench single consume --duration 5s --connections 1 &
send single 4000 --connections 2 --rate 1000
wait $!

# The server writes its profile when it exits.
kill "$server"
wait "$server" || fail "the container did not stop cleanly:
$(tail -n 5 server.log)"
server=''
