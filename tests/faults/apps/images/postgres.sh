#!/bin/bash
set -e
: "${POSTGRES_USER:=postgres}"
mkdir -p "$PGDATA"
chown -R postgres "$PGDATA"
chmod 700 "$PGDATA"
if [ ! -e "$PGDATA/PG_VERSION" ]; then
  # Like the official image, version 18 does not start next to data in the earlier layout.
  if [ -e /var/lib/postgresql/PG_VERSION ] || [ -e /var/lib/postgresql/data/PG_VERSION ]; then
    echo "The volume has data of an earlier version." >&2
    exit 1
  fi
  read -ra options <<<"$POSTGRES_INITDB_ARGS"
  echo "$POSTGRES_PASSWORD" >/tmp/password
  gosu postgres initdb --username "$POSTGRES_USER" --pwfile /tmp/password "${options[@]}"
  echo "CREATE DATABASE $POSTGRES_USER" | gosu postgres postgres --single postgres
  echo "host all all all scram-sha-256" >>"$PGDATA/pg_hba.conf"
  echo "listen_addresses = '*'" >>"$PGDATA/postgresql.conf"
fi
exec gosu postgres "$@"
