#!/usr/bin/env bash
# Makes sure that the PostgreSQL image of docker-compose.yml is available:
#
#     testing/interop/docker/postgres-image.sh
#
# If it cannot be pulled, the script builds a replacement with the same name from Debian's PostgreSQL on this machine.
# That understands only the variables that our compose files use. It has the label `wardkeep-stand-in`.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../../.."
exec </dev/null

image=$(grep -om 1 'postgres:[0-9][^ "]*' <(grep 'image:' docker-compose.yml))
if docker image inspect "$image" >/dev/null 2>&1 ||
  { timeout 20 docker manifest inspect "$image" >/dev/null 2>&1 && timeout 900 docker pull --quiet "$image"; }; then
  exit 0
fi
own=$(find /usr/lib/postgresql -mindepth 1 -maxdepth 1 2>/dev/null | sort -V | tail -n 1)
[[ -x $own/bin/initdb ]] || { echo "$image cannot be pulled, and Debian's postgresql is not installed" >&2; exit 1; }

root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
programs=("$own"/bin/{initdb,postgres,pg_isready} "$own"/lib/{plpgsql,dict_snowball}.so /bin/{sh,od,tr,setpriv})
{
  printf '%s\n' "${programs[@]}" /usr/share/postgresql /usr/share/zoneinfo/UTC
  ldd "${programs[@]}" | grep -o '/[^ ]* (' | cut -d ' ' -f 1
} | sort -u | tar -c --dereference -T - 2>/dev/null | tar -C "$root" -x
mkdir -p "$root"/{etc,tmp,var/lib/postgresql/data,var/run/postgresql}
chown 999:999 "$root/var/lib/postgresql/data"
chmod 1777 "$root"/{tmp,var/run/postgresql}
printf 'root:x:0:0::/:/bin/sh\npostgres:x:999:999::/var/lib/postgresql:/bin/sh\n' >"$root/etc/passwd"
cat >"$root/entrypoint" <<'EOF'
#!/bin/sh -e
[ ! -O /etc/passwd ] || exec setpriv --reuid 999 --regid 999 --clear-groups /entrypoint
if [ ! -e "$PGDATA/PG_VERSION" ]; then
  echo "$POSTGRES_PASSWORD" >/tmp/password
  initdb -U "$POSTGRES_USER" --pwfile "${POSTGRES_PASSWORD_FILE:-/tmp/password}" --auth scram-sha-256 -E UTF8 --locale C
  echo "CREATE DATABASE $POSTGRES_DB" | postgres --single postgres
  echo "host all all all scram-sha-256" >>"$PGDATA/pg_hba.conf"
fi
exec postgres -c 'listen_addresses=*'
EOF
chmod 755 "$root" "$root/entrypoint"
tar -C "$root" -c . | docker import --change "LABEL wardkeep-stand-in=1" --change 'ENTRYPOINT ["/entrypoint"]' \
  --change "ENV PATH=$own/bin:/bin PGDATA=/var/lib/postgresql/data" - "$image" >/dev/null
echo "$image: cannot be pulled, built a replacement"
