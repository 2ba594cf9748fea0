# Complete the dump of postgresql_export.sh with the programs of the major version $1. Only they can express the
# defaults of the old version, such as the privileges on the schema public, in the terms of the new version.
PATH=/usr/lib/postgresql/$1/bin:$PATH
PGUSER=$(cat "$EXCHANGE/superuser")
unset PGHOSTADDR PGSERVICE PGCLIENTENCODING PGDATABASE
export PGUSER PGHOST="$EXCHANGE" PGPORT=5432
pg_dumpall $DUMP_OPTIONS >>"$EXCHANGE/dump"
