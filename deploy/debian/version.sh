#!/usr/bin/env bash
# Prints the package version of the commit that is checked out in the working directory.
#
# Usage: version.sh VERSION, where VERSION is that of Cargo.toml. For 1.2.3, the results are, in dpkg's order:
#
#   1.2.3~gitTIME.COMMIT   a development version
#   1.2.3                  the commit with the tag v1.2.3, or a source tree without git
#   1.2.3+gitTIME.COMMIT   a later commit that has not raised the version yet
set -euo pipefail

version=${1:?the version in Cargo.toml is required}
if ! commit=$(git rev-parse --short=8 HEAD 2>/dev/null) || [ -n "$(git tag --points-at HEAD "v$version")" ]; then
  echo "$version"
  exit
fi

separator='~'
[ -z "$(git tag --merged HEAD "v$version")" ] || separator=+
# The time makes a later commit an upgrade.
echo "$version${separator}git$(date -u -d "@$(git log -1 --format=%ct)" +%Y%m%d%H%M%S).$commit"
