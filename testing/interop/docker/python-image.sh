#!/usr/bin/env bash
# Makes sure that the Python image of examples/own-project is available:
#
#     testing/interop/docker/python-image.sh
#
# If it cannot be pulled, the script builds a replacement with the same name from Debian's Python on this machine. That
# has the example's packages already, because containers may not reach a registry. It has the label `wardkeep-stand-in`.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../../.."
exec </dev/null

image=$(sed -n 's/^FROM //p' examples/own-project/Dockerfile)
if docker image inspect "$image" >/dev/null 2>&1 ||
  { timeout 20 docker manifest inspect "$image" >/dev/null 2>&1 && timeout 900 docker pull --quiet "$image"; }; then
  exit 0
fi
python=$(realpath /usr/bin/python3)
version=$(basename "$python")

root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
packages=$root/usr/local/lib/$version/dist-packages
"${WARDKEEP_PYTHON:-python3}" -m pip --python "$python" install --quiet --root-user-action ignore --disable-pip-version-check --only-binary :all: \
  --target "$packages" pip -r examples/own-project/requirements.txt
mapfile -t libraries < <(find "/usr/lib/$version" "$packages" -name '*.so')
{
  printf '%s\n' "$python" "/usr/lib/$version" /bin/sh /bin/grep
  { ldd "$python" /bin/sh /bin/grep "${libraries[@]}" || true; } | grep -o '/[^ ]* (' | cut -d ' ' -f 1 | grep -v "^$root"
} | sort -u | tar -c --dereference --exclude EXTERNALLY-MANAGED --exclude 'config-*' -T - 2>/dev/null | tar -C "$root" -x
mkdir -p "$root"/{tmp,usr/local/bin}
ln -s "$python" "$root/usr/local/bin/python"
printf '#!/bin/sh\nexec python -m pip --disable-pip-version-check "$@"\n' >"$root/usr/local/bin/pip"
chmod 755 "$root" "$root/usr/local/bin/pip"
chmod 1777 "$root/tmp"
tar -C "$root" -c . | docker import --change "LABEL wardkeep-stand-in=1" --change "ENV PATH=/usr/local/bin:/bin" - "$image" >/dev/null
echo "$image: cannot be pulled, built a replacement"
