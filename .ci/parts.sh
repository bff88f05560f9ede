# shellcheck shell=bash
# Runs the parts of .ci/run, .ci/release and .ci/nightly. The caller defines a function part_NAME for each part, the
# array `parts` with their names, and the associative array `needs` with the arguments of `prepare` for each.

source .ci/prepare.sh

# Runs tests that start servers. .config/nextest.toml says how many of the slots each takes.
nextest() {
  cargo nextest run --test-threads $((2 * $(nproc))) "$@"
}

# Prints the names of the failed tests in the file $1, which has the output of `cargo test` or `cargo nextest run`.
failed_tests() {
  sed -nE -e 's/\x1b\[[0-9;]*m//g' \
    -e 's/^test (.+) \.\.\. FAILED$/\1/p' \
    -e 's/^---- (.+) stdout ----$/\1/p' \
    -e 's/^ *(FAIL|FAIL \+ LEAK|TIMEOUT|SIG[A-Z]+) \[[^]]*\] .* ([^ ]+)$/\2/p' "$1" | sort -u
}

print_row() {
  printf '%-14s %-6s %8s\n' "$@"
}

# Runs the named parts, or else all, and fails if one of them does. Do not call it in a condition or before && or ||,
# where bash ignores `set -e` in all the functions that it calls.
# shellcheck disable=SC2154 # The caller defines `parts` and `needs`.
run_parts() {
  local part all_needs=() start seconds status result rows=() failures=0 test
  local logs
  [ $# -gt 0 ] || set -- "${parts[@]}"
  for part; do
    if ! declare -F "part_$part" >/dev/null; then
      echo "$0: unknown part $part; the parts are: ${parts[*]}" >&2
      exit 2
    fi
    read -ra all_needs <<<"${all_needs[*]} ${needs[$part]}"
  done
  prepare "${all_needs[@]}"
  logs=$(realpath -m "${CARGO_TARGET_DIR:-target}/ci/$(basename "$0")")
  mkdir -p "$logs"

  # Without this trap, Ctrl-C could end only the current part.
  trap 'exit 130' INT
  for part; do
    printf '\n== %s\n' "$part"
    start=$SECONDS
    set +e
    (
      set -e
      "part_$part"
    ) 2>&1 | tee "$logs/$part.log"
    status=${PIPESTATUS[0]}
    set -e
    seconds=$((SECONDS - start))
    result=passed
    [ "$status" -eq 0 ] || result=FAILED
    echo "== $part $result after $seconds s"
    rows+=("$(print_row "$part" "$result" "$seconds")")
    if [ "$status" -ne 0 ]; then
      failures=$((failures + 1))
      while read -r test; do rows+=("  $test"); done < <(failed_tests "$logs/$part.log")
    fi
  done
  echo
  print_row Part Result Seconds
  printf '%s\n' "${rows[@]}"
  print_row total '' "$SECONDS"
  echo "The output of each part is in $logs."
  [ "$failures" -eq 0 ]
}
