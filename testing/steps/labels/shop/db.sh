#!/bin/sh -e
# Like the official image, it imports only into an empty folder, and takes no connections meanwhile.
if [ ! -e "$PGDATA/PG_VERSION" ]; then
  initdb -U shop --auth trust -E UTF8 --locale C --no-sync
  echo "host all all all trust" >>"$PGDATA/pg_hba.conf"
  table=0
  while [ "$table" -lt "${TABLES:-0}" ]; do
    table=$((table + 1))
    echo "CREATE TABLE imported_$table AS SELECT generate_series(1, 10000) FROM pg_sleep(2)"
  done | postgres --single postgres
fi
exec postgres -c 'listen_addresses=*' -c max_wal_size=8GB -c checkpoint_timeout=1h
