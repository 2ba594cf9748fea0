# Start a private server on a copy of a data directory. The dump script follows, and writes to the file $DUMP.
cd "$PGDATA"
work=$(mktemp -d)
echo 'local all all trust' >"$work/hba.conf"
rm -f postmaster.pid
touch postmaster.opts
[ ! -e standby.signal ] || fail 'the server is a replica; upgrade its primary instead'
[ -z "$(ls pg_tblspc)" ] || fail 'the server has tablespaces outside its data directory'

# Of the original command line, only the libraries affect the dump. No background worker may change the data.
libraries=$(sed -n 's/.*shared[_-]preload[_-]libraries=\([^"]*\)".*/\1/p' postmaster.opts | tr -d " '")
options="-c hba_file=$work/hba.conf -c listen_addresses= -c unix_socket_directories=$work -c ssl=off -c fsync=off \
  -c archive_mode=off -c autovacuum=off -c max_worker_processes=0 -c logging_collector=off -c shared_buffers=128MB \
  -c synchronous_standby_names= -c data_directory=$PGDATA -c wal_level=$(read_control 'wal_level setting') \
  -c max_prepared_transactions=$(read_control 'max_prepared_xacts setting') \
  -c max_wal_senders=0 -c max_locks_per_transaction=$(read_control 'max_locks_per_xact setting') \
  ${libraries:+-c shared_preload_libraries=$libraries}"

echo "COPY (SELECT rolname FROM pg_authid WHERE oid = 10) TO '$work/superuser'" |
  postgres --single $options template1 >"$work/log" 2>&1 || fail_with_log 'the old version did not start'
[ -z "$(ls pg_twophase)" ] || fail 'the database has prepared transactions; commit them or roll them back'
POSTGRES_USER=$(cat "$work/superuser")
pg_ctl start -ws -t 3600 -l "$work/log" -o "$options" </dev/null || fail_with_log 'the old version did not start'
trap 'pg_ctl stop -ws -m immediate' EXIT
exec >"$DUMP"
