#!/usr/bin/env bash
# Builds the Debian package and the tarball for this machine's architecture, and prints their paths.
set -euo pipefail
umask 022

usage() {
  cat <<EOF
Usage: $0 [--binary FILE] [--no-pgo] [--version VERSION] [--output DIRECTORY]

  --binary FILE       Package this program instead of building it with cargo
  --no-pgo            Build without profile-guided optimization, in half the time
  --version VERSION   The package version [default: the program's version, with the time and id of an untagged commit]
  --output DIRECTORY  Where to write the files [default: target/dist]

DEBFULLNAME and DEBEMAIL name the package's maintainer.
EOF
}

fail() {
  echo "$0: $1" >&2
  exit 2
}

repository=$(realpath "$(dirname "$0")/../..")
target=$(realpath -m "${CARGO_TARGET_DIR:-$repository/target}")
binary='' version='' output=$target/dist
use_pgo=true
while [ $# -gt 0 ]; do
  case "$1" in
    --binary) binary=$(realpath -e "${2:?--binary needs a file}"); shift ;;
    --no-pgo) use_pgo=false ;;
    --version) version=${2:?--version needs a version}; shift ;;
    --output) output=$(realpath -m "${2:?--output needs a directory}"); shift ;;
    -h | --help) usage && exit ;;
    *) fail "unknown argument $1; see --help" ;;
  esac
  shift
done
command -v dpkg-shlibdeps >/dev/null || fail "dpkg-shlibdeps is missing; install the package dpkg-dev"
command -v cargo >/dev/null || fail "cargo is missing; even with --binary, it is needed to collect the crates' licences"

cd "$repository"
staging=$(mktemp -d)
trap 'rm -rf "$staging"' EXIT
deploy/licenses.sh >"$staging/THIRD-PARTY-LICENSES"

revision=$(git rev-parse --short=8 HEAD 2>/dev/null || true)
if [ -z "$binary" ] && $use_pgo; then
  if deploy/pgo/build.sh --check; then
    binary=$(CARGO_TARGET_DIR=$target deploy/pgo/build.sh)
  else
    echo "$0: building without profile-guided optimization, so the program will need more CPU" >&2
  fi
fi
if [ -z "$binary" ]; then
  MQCONTAINER_REVISION=$revision cargo build --profile dist --locked --package mqcontainer --no-default-features \
    --target-dir "$target"
  binary=$target/dist/mqcontainer
fi

# Files get the time of the commit, so that the same program always gives the same archives.
export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || date +%s)}
[ -n "$version" ] || version=$(deploy/debian/version.sh "$("$binary" --version | cut -d ' ' -f 2)")
dpkg --validate-version "$version" || fail "$version is not a valid package version"
maintainer="${DEBFULLNAME:-The mqcontainer maintainers} <${DEBEMAIL:-root@localhost}>"
mkdir -p "$output"

# Installs the files that the package and the tarball share below the prefix $1.
install_shared_files() {
  local share=$1/share
  install -D -m 755 "$binary" "$1/bin/mqcontainer"
  install -D -m 644 deploy/systemd/mqcontainer.service "$1/lib/systemd/system/mqcontainer.service"
  install -D -m 644 deploy/systemd/mqcontainer.sysusers "$1/lib/sysusers.d/mqcontainer.conf"
  install -D -m 644 -t "$share/doc/mqcontainer" NOTICE README.md CHANGELOG.md "$staging/THIRD-PARTY-LICENSES"
  install -D -m 644 -t "$share/mqcontainer" deploy/grafana/mqcontainer.json examples/prometheus/alerts.yml
  mkdir -p "$share"/{man/man1,bash-completion/completions,fish/vendor_completions.d}
  "$binary" man --output "$share/man/man1" >/dev/null
  gzip -9n "$share"/man/man1/*.1
  "$binary" completions bash >"$share/bash-completion/completions/mqcontainer"
  "$binary" completions fish >"$share/fish/vendor_completions.d/mqcontainer.fish"
}

# Prints the packages of the shared libraries that the program $1 needs, each followed by a comma.
library_dependencies() (
  # dpkg-shlibdeps only runs in a source package.
  mkdir -p "$staging/source/debian"
  cd "$staging/source"
  touch debian/control
  # Debian's libraries come first, because a separately installed GCC has a libgcc_s that belongs to no package.
  dpkg-shlibdeps -l"/lib/$(dpkg-architecture --query DEB_HOST_MULTIARCH)" -O "$1" 2>"$staging/shlibdeps.log" |
    sed -n 's/^shlibs:Depends=\(.*\)/\1, /p' || fail "$(cat "$staging/shlibdeps.log")"
)

# Writes the changelog that Debian requires to the directory $1. Its only entry refers to the project's changelog.
write_changelog() {
  local name=changelog
  # A hyphen separates the Debian revision of a non-native package.
  [[ $version != *-* ]] || name=changelog.Debian
  gzip -9n >"$1/$name.gz" <<EOF
mqcontainer ($version) unstable; urgency=medium

  * Packaged from revision ${revision:-unknown}. CHANGELOG.md lists the changes.

 -- $maintainer  $(date -u -R -d "@$SOURCE_DATE_EPOCH")
EOF
}

build_package() {
  local root=$staging/package architecture libraries size file
  local overrides=$root/usr/share/lintian/overrides/mqcontainer
  install_shared_files "$root/usr"
  # Not in /usr/bin, where they would hide the commands of a Java installation.
  install -D -m 755 -t "$root/usr/share/mqcontainer/bin" deploy/bin/mq*
  install -D -m 644 deploy/systemd/container.toml "$root/etc/mqcontainer/container.toml"
  install -m 644 deploy/debian/copyright "$root/usr/share/doc/mqcontainer"
  write_changelog "$root/usr/share/doc/mqcontainer"
  install -D -m 644 deploy/debian/lintian-overrides "$overrides"
  [ -n "${DEBEMAIL:-}" ] || cat deploy/debian/lintian-overrides-without-email >>"$overrides"
  mkdir -p "$root/usr/share/zsh/vendor-completions"
  "$binary" completions zsh >"$root/usr/share/zsh/vendor-completions/_mqcontainer"

  architecture=$(dpkg --print-architecture)
  libraries=$(library_dependencies "$root/usr/bin/mqcontainer")
  size=$(du -sk --apparent-size "$root" | cut -f 1)
  install -D -m 755 -t "$root/DEBIAN" deploy/debian/{postinst,prerm,postrm}
  echo /etc/mqcontainer/container.toml >"$root/DEBIAN/conffiles"
  (cd "$root" && find usr -type f -print0 | LC_ALL=C sort -z | xargs -0 md5sum) >"$root/DEBIAN/md5sums"
  sed -e "s/@VERSION@/$version/" -e "s/@ARCHITECTURE@/$architecture/" -e "s/@SIZE@/$size/" \
    -e "s/@LIBRARIES@/$libraries/" -e "s|@MAINTAINER@|${maintainer//&/\\&}|" \
    deploy/debian/control.in >"$root/DEBIAN/control"

  file=$output/mqcontainer_${version}_$architecture.deb
  dpkg-deb --root-owner-group --build "$root" "$file" >/dev/null
  echo "$file"
}

build_tarball() {
  local name root
  name=mqcontainer-$version-linux-$(uname -m)
  root=$staging/$name
  install_shared_files "$root"
  install -m 755 -t "$root/bin" deploy/bin/mq*
  install -D -m 644 -t "$root/conf" deploy/docker/conf/{broker.conf,rmq-proxy.json}
  install -m 644 deploy/systemd/container.toml "$root/share/mqcontainer"
  install -m 644 LICENSE "$root/share/doc/mqcontainer"
  mkdir -p "$root/share/zsh/site-functions"
  "$binary" completions zsh >"$root/share/zsh/site-functions/_mqcontainer"

  tar -C "$staging" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" \
    -czf "$output/$name.tar.gz" "$name"
  echo "$output/$name.tar.gz"
}

build_package
build_tarball
