# shellcheck shell=bash
# Provides `prepare`, which gets a machine ready before the first check starts. .ci/needs.sh defines the needs.

source .ci/install.sh
source .ci/needs.sh

# What `find_missing` has found. A problem is something that only the user can fix, and says how.
problems=()
debian_packages=()
# Maps a directory of the cache to the package that belongs in it.
declare -A conda_packages=()
rust_toolchain=
rust_targets=()

problem() {
  problems+=("$*")
}

# Needs the program $1, which is in the Debian package $2, or else in the package of its own name.
from_debian() {
  is_installed "$1" || debian_packages+=("${2:-$1}")
}

# Needs the program $1, which is in the conda-forge package $2.
from_conda_forge() {
  export PATH="$PATH:$tool_cache/$1/bin"
  is_installed "$1" || conda_packages[$1]=$2
}

# Needs the function $1 to accept the version of a program. If it does not, the programs $3... of the conda-forge
# package $2 take precedence over those of the machine.
version_from_conda_forge() {
  local accepts=$1 package=$2 name=${2/=/-} program
  local root=$tool_cache/$name
  shift 2
  if ! "$accepts" && [ -d "$root/bin" ]; then
    # bin/ also has the programs of the dependencies, such as openssl, which must not hide those of the machine.
    mkdir -p "$root/selected"
    for program; do
      ln -sf "../bin/$program" "$root/selected"
    done
    export PATH="$root/selected:$PATH"
  fi
  "$accepts" || conda_packages[$name]=$package
}

# Prints each argument once.
unique() {
  printf '%s\n' "$@" | sort -u
}

find_missing() {
  local need
  problems=()
  debian_packages=()
  conda_packages=()
  rust_toolchain=
  rust_targets=()
  for need in $(unique "$@"); do
    "need_$need"
  done
  [ "${#debian_packages[@]}" -eq 0 ] || mapfile -t debian_packages < <(unique "${debian_packages[@]}")
}

exit_on_problems() {
  [ "${#problems[@]}" -gt 0 ] || return 0
  echo "$0: nothing was checked, because this machine is not ready:" >&2
  printf '  - %s\n' "${problems[@]}" >&2
  exit 2
}

# Goes on after a failure, which the next `find_missing` detects.
install_missing() {
  local name
  [ "${#debian_packages[@]}" -eq 0 ] || install_without_service "${debian_packages[@]}" || true
  for name in "${!conda_packages[@]}"; do
    echo "installing ${conda_packages[$name]} from conda-forge"
    create_conda_environment "$name" "${conda_packages[$name]}" || true
  done
  if [ -n "$rust_toolchain" ]; then
    # The rustup of Debian 13 does not take these arguments from rust-toolchain.toml.
    rustup toolchain install "$rust_toolchain" --profile minimal --component rustfmt,clippy --no-self-update || true
  fi
  [ "${#rust_targets[@]}" -eq 0 ] || rustup target add "${rust_targets[@]}" || true
}

# Meets the named needs, and puts their programs on PATH. If one cannot be met by installing something, lists all such
# problems and exits with 2 before it installs anything.
prepare() {
  find_missing "$@"
  if [ "${#debian_packages[@]}" -gt 0 ] && ! { is_root && is_installed apt-get; }; then
    problem "Debian packages are missing. Run this script as root on Debian, or install them: ${debian_packages[*]}"
  fi
  if [ "${#conda_packages[@]}" -gt 0 ] && ! is_installed micromamba; then
    problem "micromamba is missing, and Debian has no package of it. Install it as the Mamba manual describes, or" \
      "put the programs of these conda-forge packages on PATH: ${conda_packages[*]}"
  fi
  exit_on_problems

  install_missing
  find_missing "$@"
  local remedy="Fix the error above, and run this script again."
  [ "${#debian_packages[@]}" -eq 0 ] || problem "apt-get did not install ${debian_packages[*]}. $remedy"
  [ "${#conda_packages[@]}" -eq 0 ] || problem "micromamba did not install ${conda_packages[*]}. $remedy"
  [ -z "$rust_toolchain" ] || problem "rustup did not install Rust $rust_toolchain. $remedy"
  [ "${#rust_targets[@]}" -eq 0 ] || problem "rustup did not install the targets ${rust_targets[*]}. $remedy"
  exit_on_problems
}
