#!/usr/bin/env bash
# Makes sure that the base images of the Dockerfile are available:
#
#     testing/interop/docker/base-images.sh
#
# Uses an image that the engine already has or can pull. If an image cannot be pulled, the script builds a
# replacement with the same name: Debian from debootstrap, a C compiler, and the Rust toolchain that is
# installed on this machine. The replacement gets this machine's settings for the cargo registry
# (configuration, proxies, certificate authorities), but no credentials.
#
# Needs Linux. To build a replacement, it also needs root and debootstrap, which it installs. Replacements
# have the label `wardkeep-stand-in`. Remove them with `docker rmi`.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../../.."
exec </dev/null

readonly SUITE=bookworm
# Time limits in seconds: for the first answer of an image registry, and for pulling an image.
readonly REACH=20 PULL=900
# Environment variables with the settings for package registries.
readonly REACHED_BY='^(https?|no|all|ftp)_proxy=|^CARGO_(HTTP|HTTPS|NET|SOURCE|REGISTRIES)_.*='

# Prints the base images of the Dockerfile, without its own stages and `scratch`.
bases() {
  awk 'toupper($1) == "FROM" { if ($2 != "scratch" && !($2 in stage)) print $2; stage[$4] }' Dockerfile | sort -u
}

# Pulls an image. Fails if that is not possible.
pull() {
  # A manifest is small. A registry that does not send it in time will not send the image either.
  timeout "$REACH" docker manifest inspect "$1" >/dev/null 2>&1 && timeout "$PULL" docker pull --quiet "$1"
}

install_debootstrap() {
  ! command -v debootstrap >/dev/null || return 0
  command -v apt-get >/dev/null || fail "debootstrap is needed, but there is no apt-get to install it"
  apt-get update -q
  DEBIAN_FRONTEND=noninteractive apt-get install -q -y --no-install-recommends debootstrap
}

# Prints the Debian mirror of this machine, if it runs the same release.
mirror() {
  ! command -v apt-get >/dev/null ||
    apt-get indextargets --format '$(REPO_URI)' "Created-By: Packages" "Codename: $SUITE" "Component: main" 2>/dev/null |
    head -n 1
}

# Installs Debian with a C compiler in the directory `root`.
debian() {
  local mirrors
  mapfile -t mirrors < <(mirror)
  debootstrap --variant=minbase --include=ca-certificates,gcc,libc6-dev "$SUITE" "$root" "${mirrors[@]}" \
    >"$work/debootstrap.log" 2>&1 || { tail -n 5 "$work/debootstrap.log" >&2; fail "debootstrap failed"; }
  rm -rf "$root"/var/cache/apt/* "$root"/var/lib/apt/lists/* "$root"/usr/share/{doc,man,locale}
  # Copies the certificate authorities of this machine, which the registries may need.
  if [[ -d /usr/local/share/ca-certificates ]]; then
    cp -RL /usr/local/share/ca-certificates/. "$root/usr/local/share/ca-certificates/"
    chroot "$root" update-ca-certificates >/dev/null 2>&1
  fi
}

# Copies the Rust toolchain, without the parts that a build does not need, and the configuration of cargo.
rust() {
  local sysroot home=${CARGO_HOME:-$HOME/.cargo}
  sysroot=$(rustc --print sysroot)
  tar -C "$sysroot" -c --exclude=lib/rustlib/src \
    bin/cargo bin/rustc lib | tar -C "$root/usr/local" -x --no-same-owner
  mkdir -p "$root/usr/local/cargo"
  if [[ -f $home/config.toml ]]; then
    cp "$home/config.toml" "$root/usr/local/cargo/"
  fi
}

# Builds a replacement for an image of Rust.
stand_in() {
  local changes=(--change "LABEL wardkeep-stand-in=1" --change "ENV CARGO_HOME=/usr/local/cargo") setting
  root=$work/root
  install_debootstrap
  debian
  rust
  while read -r setting; do
    changes+=(--change "ENV ${setting%%=*}=\"${setting#*=}\"")
  done < <(env | grep -iE "$REACHED_BY" || true)
  tar -C "$root" -c . | docker import "${changes[@]}" - "$1" >/dev/null
}

fail() {
  echo "base-images.sh: $*" >&2
  exit 1
}

work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

main() {
  local image
  docker info >/dev/null 2>&1 || fail "Docker does not answer"
  for image in $(bases); do
    if docker image inspect "$image" >/dev/null 2>&1; then
      echo "$image: available"
    elif pull "$image"; then
      echo "$image: pulled"
    else
      [[ $image == rust:*"$SUITE" ]] || fail "$image cannot be pulled, and this script cannot build a replacement for it"
      [[ $(id -u) == 0 ]] || fail "$image cannot be pulled, and only root can build a replacement"
      stand_in "$image"
      echo "$image: cannot be pulled, built a replacement with $(rustc --version)"
    fi
  done
}

main
