# shellcheck shell=bash
# Installs what the steps of .ci/run need. That script and deploy/release/build read this file.

# Debian's packages, each after a program or folder that shows that it is installed.
readonly PACKAGES=(
  python3:python3 shellcheck:shellcheck
  erl:erlang-base
  minisat:minisat picosat:picosat cadical:cadical cryptominisat5:cryptominisat clasp:clasp
  ip:iproute2 nft:nftables curl:curl openssl:openssl
  promtool:prometheus
  chromium:chromium tmux:tmux systemd-analyze:systemd
  /usr/lib/postgresql:postgresql /usr/sbin/pgbouncer:pgbouncer
  go:golang-go /usr/share/gocode/src/google.golang.org/grpc:golang-google-grpc-dev
)
readonly PACKAGES_OF_FULL=(
  valgrind:valgrind /usr/share/doc/libc6-dbg:libc6-dbg strip:binutils dpkg-shlibdeps:dpkg-dev
  etcd:etcd-server etcdctl:etcd-client /usr/sbin/nginx:nginx-light caddy:caddy node:nodejs git:git
  /usr/sbin/debootstrap:debootstrap php:php-cli puma:puma
)
# shellcheck disable=SC2034 # deploy/release/build uses it.
readonly PACKAGES_OF_RELEASE=(
  aarch64-linux-gnu-gcc:gcc-aarch64-linux-gnu /usr/aarch64-linux-gnu/lib/libc.a:libc6-dev-arm64-cross
  qemu-aarch64-static:qemu-user-static /usr/share/ca-certificates/mozilla:ca-certificates
)
readonly CACHE=${XDG_CACHE_HOME:-$HOME/.cache}/wardkeep-ci

# Installs what several steps need: install_tools FULL, where FULL is true or false
install_tools() {
  local packages=("${PACKAGES[@]}")
  [[ $1 == false ]] || packages+=("${PACKAGES_OF_FULL[@]}")
  install_packages "${packages[@]}"
  install_python "$WORK/python"
  # A build only fetches crates for this platform, but some checks look at all platforms.
  cargo fetch --locked --quiet
  cargo_deny
}

# Installs those of the packages that are missing. Without root and apt it only names them.
install_packages() {
  local package missing=()
  for package in "$@"; do
    [[ -e ${package%:*} ]] || command -v "${package%:*}" >/dev/null || missing+=("${package#*:}")
  done
  python3 -c 'import ensurepip' 2>/dev/null || missing+=(python3-venv)
  [[ ${#missing[@]} -gt 0 ]] || return 0
  if [[ $(id -u) == 0 ]] && command -v apt-get >/dev/null; then
    apt-get update -q
    DEBIAN_FRONTEND=noninteractive apt-get install -q -y --no-install-recommends "${missing[@]}"
  else
    skip "what needs these Debian packages: ${missing[*]}"
  fi
}

# Installs the Python peers of the tests and the linters in a virtual environment: install_python FOLDER
install_python() {
  python3 -m venv "$1"
  "$1/bin/python" -m pip install --disable-pip-version-check --quiet --only-binary :all: \
    -r testing/interop/python/requirements.txt -r .ci/requirements.txt
}

# Installs a package from conda-forge into the cache, if micromamba is there: from_conda NAME VERSION [PACKAGE...]
from_conda() {
  micromamba create --quiet --yes --prefix "$CACHE/$1-$2" -c conda-forge "$1=$2" "${@:3}" &>/dev/null
}

# Prints the path of a program, and installs it from conda-forge if it is missing: conda_tool PROGRAM PACKAGE VERSION
conda_tool() {
  local program=$CACHE/$2-$3/bin/$1
  if [[ -x $program ]] || from_conda "$2" "$3"; then
    echo "$program"
  elif ! command -v "$1"; then
    echo "$1 is missing; install it, or micromamba" >&2
    return 1
  fi
}

# Prints the path of a program that is published as a crate, and installs it first if needed: tool NAME VERSION
tool() {
  local program=$CACHE/$1-$2/bin/$1
  if [[ ! -x $program ]] && ! from_conda "$1" "$2"; then
    echo "building $1 $2, once" >&2
    # A manifest may optimise all dependencies even in a debug build, which takes far longer than our use of the tool.
    CARGO_PROFILE_DEV_DEBUG=false cargo install "$1" --version "$2" --debug --locked --quiet \
      --config 'profile.dev.package."*".opt-level=0' --root "$CACHE/$1-$2" --target-dir "$WORK/$1" >&2 || return
    rm -rf "${WORK:?}/$1"
  fi
  echo "$program"
}

cargo_deny() {
  tool cargo-deny 0.19.0
}

cargo_deb() {
  tool cargo-deb 3.8.0
}

mdbook_program() {
  tool mdbook 0.5.2
}

# Prints the command of Compose 2 or later, or nothing.
current_compose() {
  if docker compose version &>/dev/null; then
    echo docker compose
  elif from_conda docker-compose 5.5.1; then
    echo "$CACHE/docker-compose-5.5.1/bin/docker-compose"
  fi
}

helm_program() {
  conda_tool helm kubernetes-helm 4.2.0
}

# Lets the toolchain compile for a target: add_target TARGET
add_target() {
  [[ -d $(rustc --print target-libdir --target "$1") ]] || RUSTUP_MAX_RETRIES=0 rustup target add "$1"
}

# It must read the rustdoc JSON of your toolchain.
cargo_semver_checks() {
  tool cargo-semver-checks 0.52.0
}
