# shellcheck shell=bash
# Runs the parts of .ci/release and .ci/nightly. The caller defines a function part_NAME for each part, the array
# `parts` with their names, and the associative array `needs` with the arguments of `prepare` for each.

source .ci/prepare.sh

# Runs the named parts, or else all, and fails if one of them does. Do not call it in a condition or before && or ||,
# where bash ignores `set -e` in all the functions that it calls.
# shellcheck disable=SC2154 # The caller defines `parts` and `needs`.
run_parts() {
  local part all_needs=() start status result rows=() failures=0
  [ $# -gt 0 ] || set -- "${parts[@]}"
  for part; do
    if ! declare -F "part_$part" >/dev/null; then
      echo "$0: unknown part $part; the parts are: ${parts[*]}" >&2
      exit 2
    fi
    read -ra all_needs <<<"${all_needs[*]} ${needs[$part]}"
  done
  prepare "${all_needs[@]}"

  # Without this trap, Ctrl-C could end only the current part.
  trap 'exit 130' INT
  for part; do
    printf '\n== %s\n' "$part"
    start=$SECONDS
    set +e
    (
      set -e
      "part_$part"
    )
    status=$?
    set -e
    result=passed
    if [ "$status" -ne 0 ]; then
      result=FAILED
      failures=$((failures + 1))
    fi
    echo "== $part $result after $((SECONDS - start)) s"
    rows+=("$part" "$result" "$((SECONDS - start))")
  done
  echo
  printf '%-14s %-6s %8s\n' Part Result Seconds "${rows[@]}"
  [ "$failures" -eq 0 ]
}
