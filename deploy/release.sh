#!/usr/bin/env bash
# Builds every artifact of the checked-out commit into one directory, and prints its path. It publishes nothing.
set -euo pipefail
umask 022

usage() {
  cat <<TEXT
Usage: $0 [--binary FILE] [--output DIRECTORY]

Builds the Debian package, the tarball, the image, the Helm chart, the source archive and SHA256SUMS from a clean
work tree. The program is compiled once, inside \`docker build\`.

  --binary FILE       Use this program instead of compiling one. It must run on Debian 12.
  --output DIRECTORY  Where to write the files. It must be new or empty. [default: target/artifacts]
TEXT
}

fail() {
  echo "$0: $1" >&2
  exit 2
}

repository=$(realpath "$(dirname "$0")/..")
binary=''
output=$(realpath -m "${CARGO_TARGET_DIR:-$repository/target}/artifacts")
while [ $# -gt 0 ]; do
  case "$1" in
    --binary) binary=$(realpath -e "${2:?--binary needs a file}"); shift ;;
    --output) output=$(realpath -m "${2:?--output needs a directory}"); shift ;;
    -h | --help) usage && exit ;;
    *) fail "unknown argument $1; see --help" ;;
  esac
  shift
done
cd "$repository"

# Prints everything that would stop the build, so that the user can fix it all at once.
list_problems() {
  local program changes
  for program in git cargo docker helm; do
    command -v "$program" >/dev/null || echo "- $program is not installed"
  done
  command -v dpkg-shlibdeps >/dev/null || echo "- dpkg-shlibdeps is not installed; it is in the package dpkg-dev"
  if command -v docker >/dev/null; then
    docker info &>/dev/null || echo "- the Docker engine does not answer; \`docker info\` says why"
    docker buildx version &>/dev/null || echo "- Docker's plugin buildx is not installed"
  fi
  if ! changes=$(git status --porcelain --untracked-files=normal 2>/dev/null); then
    echo "- git cannot read $repository; build from a clone"
  elif [ -n "$changes" ]; then
    printf '%s\n' "- the work tree is not clean; commit or remove these changes:" "$changes"
  fi
  [ -z "$(ls -A "$output" 2>/dev/null)" ] || echo "- $output is not empty; remove it or choose another --output"
}

# A release must not contain the program of another commit. A development version may, for a quick test.
check_binary() {
  local found
  found=$("$binary" --version)
  [[ $found != "mqcontainer $crate_version (revision $revision"* ]] || return 0
  if [ "$version" = "$crate_version" ]; then
    fail "$binary is $found; build it from this commit with MQCONTAINER_REVISION=$revision"
  fi
  echo "$0: $binary is $found, so the artifacts will not report the revision $revision" >&2
}

build_source_archive() {
  local name=mqcontainer-$package_version
  git -c tar.umask=022 archive --prefix="$name/" --output "$artifacts/$name-source.tar.gz" HEAD
}

build_chart() {
  local chart=$staging/chart
  cp -r deploy/helm/mqcontainer "$chart"
  cp LICENSE NOTICE "$chart"
  # `helm package` has no option for annotations.
  grep -q '^annotations:' "$chart/Chart.yaml" || printf '\nannotations:\n' >>"$chart/Chart.yaml"
  sed -i "/^annotations:/a\\  org.opencontainers.image.revision: \"$revision\"" "$chart/Chart.yaml"
  helm package --version "$version" --app-version "$version" --destination "$artifacts" "$chart"
}

build_image() {
  local options=()
  if [ -n "$binary" ]; then
    # This directory replaces the Dockerfile's stage `build`.
    install -D "$binary" "$staging/build/mqcontainer"
    deploy/licenses.sh >"$staging/build/THIRD-PARTY-LICENSES"
    options=(--build-context "build=$staging/build")
  fi
  docker build --file deploy/docker/Dockerfile --tag "$image" --build-arg "MQCONTAINER_REVISION=$revision" \
    --label "org.opencontainers.image.version=$version" --label "org.opencontainers.image.revision=$revision" \
    "${options[@]}" .
  docker run --rm --network none "$image" mqcontainer --version
  docker save "$image" | gzip -n >"$artifacts/mqcontainer-image-$version-$(uname -m).tar.gz"
}

build_package_and_tarball() {
  docker run --rm --network none "$image" cat /usr/local/bin/mqcontainer >"$staging/mqcontainer"
  chmod +x "$staging/mqcontainer"
  deploy/debian/build.sh --binary "$staging/mqcontainer" --version "$package_version" --output "$artifacts"
}

problems=$(list_problems)
[ -z "$problems" ] || fail "nothing was built, because:"$'\n'"$problems"

revision=$(git rev-parse --short=8 HEAD)
package_id=$(cargo pkgid)
crate_version=${package_id##*[#@]}
package_version=$(deploy/debian/version.sh "$crate_version")
[[ $package_version != *+* ]] || fail "$crate_version is already released; raise the version in Cargo.toml"
# Helm and image tags need a SemVer pre-release. After a dot, a commit id such as 01234567 would be an invalid number.
version=$(sed -E 's/~(git[0-9]+)\./-\1-/' <<<"$package_version")
image=mqcontainer:$version
[ -z "$binary" ] || check_binary

mkdir -p "$output"
staging=$(mktemp -d)
trap 'rm -rf "$staging"' EXIT
artifacts=$staging/artifacts
mkdir "$artifacts"

# The quick steps come first, so that they cannot fail after the compilation.
{
  build_source_archive
  build_chart
  build_image
  build_package_and_tarball
} >&2
(cd "$artifacts" && sha256sum -- *) >"$staging/SHA256SUMS"
mv "$artifacts"/* "$staging/SHA256SUMS" "$output"
echo "$output"
