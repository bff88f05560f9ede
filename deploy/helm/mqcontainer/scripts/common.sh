# shellcheck shell=bash
# Functions that the chart's scripts share.

fail() {
  echo "error: $*" >&2
  exit 1
}

# The chart's files rely on the program's safe defaults, and `--reuse-values` keeps a pinned image that may lack them.
# $1 says what follows.
check_image() {
  local version
  read -r _ version _ < <(mqcontainer --version)
  [[ $version != 0.1.[0-5] ]] || fail "the image has mqcontainer $version, whose defaults can lose messages with this" \
    "chart, so $1. Set image.tag to 0.1.6 or later. To go back to $version, use its own chart or helm rollback."
}

# Prints the revision of the last install or upgrade, or $1 if Helm's hooks have recorded none.
last_upgrade() {
  cat /etc/mqcontainer/last-upgrade/revision 2>/dev/null || echo "$1"
}

# Runs `mqcontainer definitions "$@"` on the definitions, in which "@SECRET/KEY@" stands for a password.
run_definitions() {
  local document reference password
  document=$(<definitions)
  for reference in $PASSWORDS; do
    if ! password=$(cat "/etc/mqcontainer/passwords/$reference" 2>/dev/null); then
      echo "error: the definitions need the key ${reference#*/} of the Secret ${reference%/*}. Create it first." >&2
      return 1
    fi
    # TOML and JSON escape these two characters in the same way.
    password=${password//\\/\\\\}
    password=${password//\"/\\\"}
    document=${document//"\"@$reference@\""/"\"$password\""}
  done
  # A here-string could need a temporary file, and the file system is read-only.
  printf '%s\n' "$document" | mqcontainer definitions "$@" -
}

# Prints those of the parts $1 that the file `secured` of the new configuration lacks.
opened_parts() {
  local part missing=()
  for part in $1; do
    grep -qw "$part" secured || missing+=("$part")
  done
  echo "${missing[*]}"
}

# Fails if the file `placement` of the new configuration drops or moves a broker of the former placement in the file $1.
# $2 says what follows. Older charts have no such file, and only brokers that cannot be dropped or moved.
check_placement() {
  local broker pods
  [ -e "$1" ] || return 0
  while read -r broker pods; do
    [ "$pods" = removed ] || grep -qxE "$broker ($pods|removed)" placement ||
      fail "these values would abandon the messages of $broker in the pods $pods, so $2. Keep these pods in" \
        "extraBrokers.$broker, or remove the broker with brokerRemoval."
  done <"$1"
}

# Prints a letter for each pod, starting with pod 0: R if it is ready, and otherwise N. Each of READY_ADDRESSES is a
# Service that leads to one pod while that is ready, so this needs no credentials, TLS or access to Kubernetes' API.
readiness() {
  local address
  for address in $READY_ADDRESSES; do
    # shellcheck disable=SC2016 # The inner shell expands its arguments.
    if timeout 2 bash -c ': <"/dev/tcp/$0/$1"' "${address%:*}" "${address##*:}" 2>/dev/null; then
      printf R
    else
      printf N
    fi
  done
}
