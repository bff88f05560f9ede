#!/usr/bin/env bash
# Writes link/hot.ld anew: the functions in which `perf` finds the program under two benches, the most frequent first.
# Needs perf, java and mvn. Worth doing when the paths of messages have changed much, or the toolchain; an old name does no harm.
set -euo pipefail
cd "$(dirname "$0")/.."
export CARGO_PROFILE_RELEASE_STRIP=none

cargo bench --no-run --bench proxy --bench turn
perf record --quiet -e cpu-clock:u -F 10000 -o target/hot.perf -- \
  sh -c 'cargo bench --bench proxy -- --quick && cargo bench --bench turn -- --rounds 1'

# Names lose the hashes that end them, which differ from build to build. Then all instances of a generic function have one name,
# and it is left out when they are long together and seldom run.
{
  echo '/* Written by link/order.sh. */'
  echo 'SECTIONS { .text.hot : {'
  awk '
    { name = $4; sub(/17h[0-9a-f]+E.*/, "17h*", name) }
    NR == FNR { bytes[name] += $2; next }
    name ~ /^_[ZR]/ && bytes[name] < $2 * 1024 && !seen[name]++ { print "*(.text." name ")" }
  ' <(nm --print-size --radix=d target/release/mqcontainer) \
    <(perf report -i target/hot.perf --comms worker --dsos mqcontainer --sort symbol --no-demangle --show-nr-samples --quiet)
  echo '} } INSERT BEFORE .text;'
} > link/hot.ld
