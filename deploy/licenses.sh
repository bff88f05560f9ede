#!/usr/bin/env bash
# Prints the licence texts and notices of the third-party crates that are linked into the program on this platform.
# Run it in the root of the workspace. It fails if a crate has no licence text.
#
# It also runs inside `docker build`, so it uses only what the image `rust` contains.
set -euo pipefail
export LC_ALL=C

fail() {
  echo "$0: $1" >&2
  exit 1
}

# Prints the name, version and licence of each linked crate. The arguments go to `cargo tree`.
linked_crates() {
  # Macros and the dependencies of build scripts and tests are not linked.
  cargo tree --locked --package mqcontainer --edges normal,no-proc-macro --color never --prefix none \
    --format '{p} {l}' "$@" | sed 's/ (\*)$//' | sort -u
}

own_crates=$(linked_crates --depth workspace)
crates=$(linked_crates | comm -23 - <(echo "$own_crates"))
manifests=$(cargo metadata --locked --format-version 1 --filter-platform host-tuple |
  sed 's/"manifest_path":/\n&/g' | sed -n 's/^"manifest_path":"\([^"]*\)".*/\1/p')

cat <<TEXT
Third-party licences

mqcontainer contains the Rust standard library (MIT OR Apache-2.0) and the crates below. Each entry gives the licence
that the crate declares, followed by its licence and notice files. Identical files are printed only once.
TEXT

declare -A printed_as
while read -r name version license; do
  [ -n "$name" ] || continue
  crate=$name-${version#v}
  manifest=$(grep -F -m 1 "/$crate/Cargo.toml" <<<"$manifests") || fail "cargo metadata names no directory $crate"
  directory=${manifest%/*}
  # Subdirectories hold the licences of bundled code, such as AWS-LC in aws-lc-sys.
  files=$(find "$directory" -regextype posix-extended -type f -size +0 ! -name '*.rs' \
    -iregex '.*/((un)?licen[cs]e|copying|copyright|notice)[^/]*' -printf '%P\n' | sort)
  grep -qiE '^((un)?licen[cs]e|copying)' <<<"$files" ||
    fail "$crate has no licence text, so the program cannot be distributed; use a version of the crate that has one"

  printf '\n\n======== %s: %s\n' "$crate" "$license"
  while read -r file; do
    digest=$(sha256sum <"$directory/$file")
    printf '\n-------- %s\n\n' "$crate/$file"
    if [ -n "${printed_as[$digest]:-}" ]; then
      echo "See ${printed_as[$digest]} above."
    else
      printed_as[$digest]=$crate/$file
      cat "$directory/$file"
    fi
  done <<<"$files"
done <<<"$crates"
