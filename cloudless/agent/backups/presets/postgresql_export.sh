# Serve a copy of a data directory on a socket in $EXCHANGE until the container is stopped, for an upgrade to the
# major version $1. The file `settings` has the result of list_settings, and is missing if the original server is stopped.
# This script writes the header to the file `dump`, and then creates the file `superuser`.
new_major=$1
cd "$PGDATA"
work=$(mktemp -d)
PRIVATE_CONFIG=$work/export.conf
rm -f postmaster.pid
touch postmaster.opts postgresql.auto.conf
[ ! -e standby.signal ] || fail 'the server is a replica; upgrade its primary instead'
[ -z "$(ls pg_tblspc)" ] || fail 'the server has tablespaces outside its data directory'

# This container has the files of the image, but none that the entry point generates or that the service mounts.
guess_settings() {
  file=$(list_options | sed -n 's/^config_file=//p' | tail -n 1)
  for file in "${file:-$PGDATA/postgresql.conf}" "$work/auto.conf"; do
    printf "include_if_exists '%s'\n" "$file"
  done
  list_option_settings
}

# No background worker may change the data.
configure() {
  if [ -e "$EXCHANGE/settings" ]; then cat "$EXCHANGE/settings"; else guess_settings; fi
  cat <<END
data_directory = '$PGDATA'
hba_file = '$work/hba.conf'
ident_file = '$work/ident.conf'
listen_addresses = ''
port = 5432
unix_socket_directories = '$EXCHANGE'
ssl = off
fsync = off
archive_mode = off
autovacuum = off
max_worker_processes = 0
max_wal_senders = 0
logging_collector = off
shared_buffers = 128MB
synchronous_standby_names = ''
lc_monetary = 'C'
wal_level = $(read_control 'wal_level setting')
max_connections = $(read_control 'max_connections setting')
max_replication_slots = $(($(ls pg_replslot | wc -l) + 100))
max_prepared_transactions = $(read_control 'max_prepared_xacts setting')
max_locks_per_transaction = $(read_control 'max_locks_per_xact setting')
END
}

echo 'local all all trust' >"$work/hba.conf"
: >"$work/ident.conf"
mv postgresql.auto.conf "$work/auto.conf"
configure >"$PRIVATE_CONFIG"
unset PGPORT
echo "COPY (SELECT rolname FROM pg_authid WHERE oid = 10) TO '$work/superuser'" |
  postgres --single -c config_file="$PRIVATE_CONFIG" template1 >"$work/log" 2>&1 ||
  fail_with_log 'the old version did not start'
[ -z "$(ls pg_twophase)" ] || fail 'the database has prepared transactions; commit them or roll them back'
pg_ctl start -ws -t 3600 -l "$work/log" -o "-c config_file=$PRIVATE_CONFIG" </dev/null ||
  fail_with_log 'the old version did not start'
trap 'pg_ctl stop -ws -m immediate' EXIT
trap exit INT TERM
cp "$work/auto.conf" postgresql.auto.conf

POSTGRES_USER=$(cat "$work/superuser")
find_server "$PGDATA"
log_in
programs=/usr/lib/postgresql/$new_major/bin
write_header dumped_with "$new_major" >"$EXCHANGE/dump"
write_dump_header >>"$EXCHANGE/dump"
cp "$work/superuser" "$EXCHANGE/superuser.new"
mv "$EXCHANGE/superuser.new" "$EXCHANGE/superuser"
while pg_ctl status >/dev/null; do sleep 1; done
fail_with_log 'the old version stopped'
