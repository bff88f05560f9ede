# shellcheck shell=bash
# Functions that install programs from Debian and conda-forge.

export PATH="$PATH:/usr/sbin"

# Holds the programs that do not come from Debian, outside the source tree.
tool_cache=${XDG_CACHE_HOME:-$HOME/.cache}/mqcontainer

is_installed() {
  command -v "$1" >/dev/null
}

# Installs Debian packages without starting or enabling their services. The tests start their own instances on loopback.
install_without_service() (
  policy=/usr/sbin/policy-rc.d
  if [ ! -e "$policy" ]; then
    trap 'rm -f "$policy"' EXIT
    printf '#!/bin/sh\nexit 101\n' >"$policy" && chmod +x "$policy" || exit
  fi
  apt-get update && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends "$@" || exit
  for package; do
    [ ! -e "/etc/init.d/$package" ] || update-rc.d "$package" disable || exit
  done
)

# Installs each missing program from the Debian package of the same name.
install_programs() {
  local program packages=()
  for program; do
    is_installed "$program" || packages+=("$program")
  done
  [ "${#packages[@]}" -eq 0 ] || install_without_service "${packages[@]}"
}

# Installs the conda-forge package $2 in the directory $1 of the cache.
create_conda_environment() {
  micromamba create -qy -p "$tool_cache/$1" -c conda-forge "$2"
}

# Puts the program $1 on PATH. If it is missing, installs it from the conda-forge package $2.
install_from_conda_forge() {
  export PATH="$PATH:$tool_cache/$1/bin"
  is_installed "$1" || create_conda_environment "$1" "$2"
}

# Compiles version $2 of the program $1 from crates.io, unless an earlier run did, and puts it on PATH.
install_from_crates_io() {
  local root=$tool_cache/$1-$2
  export PATH="$root/bin:$PATH"
  # A tool's manifest may optimize its dependencies even in a debug build, which takes several times as long.
  is_installed "$1" || cargo install --debug --locked --root "$root" "$1@$2" \
    --config 'profile.dev.package."*".opt-level=0' --config profile.dev.debug=false
}
