#!/usr/bin/env bash
# Builds the program with profile-guided optimization, and prints its path. All other output goes to stderr.
set -euo pipefail

usage() {
  cat <<EOF
Usage: $0 [--port PORT] [--check]

Builds an instrumented program, runs train.sh with it, and builds the program again with the recorded profile.

  --port PORT  The first of the 100 loopback ports that the training may use [default: 27100]
  --check      Build nothing, and only check that llvm-profdata is installed

LLVM_PROFDATA names the llvm-profdata to use. It must have the same major version as rustc's LLVM.
EOF
}

fail() {
  echo "$0: $1" >&2
  exit 2
}

repository=$(realpath "$(dirname "$0")/../..")
target=$(realpath -m "${CARGO_TARGET_DIR:-$repository/target}")/pgo
train_options=()
only_check=false
while [ $# -gt 0 ]; do
  case "$1" in
    --port) train_options=(--port "${2:?--port needs a number}") && shift ;;
    --check) only_check=true ;;
    -h | --help) usage && exit ;;
    *) fail "unknown argument $1; see --help" ;;
  esac
  shift
done

cd "$repository"
MQCONTAINER_REVISION=$(git rev-parse --short=8 HEAD 2>/dev/null || true)
export MQCONTAINER_REVISION
host=$(rustc -vV | sed -n 's/^host: //p')
llvm_major=$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
binary=$target/$host/dist/mqcontainer

# Prints the first llvm-profdata that matches rustc's LLVM. The profile format changes between major versions.
find_profdata() {
  local candidate candidates
  candidates=("$(rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata" "llvm-profdata-$llvm_major" llvm-profdata)
  [ -z "${LLVM_PROFDATA:-}" ] || candidates=("$LLVM_PROFDATA")
  for candidate in "${candidates[@]}"; do
    if [[ $("$candidate" merge --version 2>/dev/null) == *"LLVM version $llvm_major."* ]]; then
      echo "$candidate"
      return
    fi
  done
  fail "found no llvm-profdata of LLVM $llvm_major (tried: ${candidates[*]}).
Run 'rustup component add llvm-tools', or set LLVM_PROFDATA to one of that version."
}

# Builds the program with the rustc option $1 in addition to RUSTFLAGS.
build() {
  local flags
  read -ra flags <<<"${RUSTFLAGS:-}"
  flags+=("$1")
  # The encoded form allows spaces in paths. With --target, the flags do not apply to build scripts and macros.
  CARGO_ENCODED_RUSTFLAGS=$(IFS=$'\x1f' && echo "${flags[*]}") \
    cargo build --profile dist --locked --package mqcontainer --no-default-features \
    --target "$host" --target-dir "$target" >&2
}

profdata=$(find_profdata)
if $only_check; then
  exit
fi

build "-Cprofile-generate=$target/profiles"
# Move the instrumented program away, so that it cannot be mistaken for the result if a later step fails.
rm -rf "$target/instrumented" "$target/profiles"
mkdir "$target/instrumented"
mv "$binary" "$target/instrumented/"
deploy/pgo/train.sh "${train_options[@]}" "$target/instrumented/mqcontainer" >&2
# Without --sparse, functions that the training never ran would count as cold and be optimized for size.
"$profdata" merge --sparse --output "$target/mqcontainer.profdata" "$target/profiles" >&2

build "-Cprofile-use=$target/mqcontainer.profdata"
echo "$binary"
