# Load a dump from stdin into a new data directory. The arguments are the memory in MB, and "restore" or "check".
memory_mb=$1 mode=$2

# initdb requires an entry in /etc/passwd. The official images include nss_wrapper for users without one.
provide_user_name() {
  if id -un >/dev/null 2>&1; then return; fi
  echo "postgres:x:$(id -u):$(id -g)::$work:/bin/sh" >passwd
  echo "postgres:x:$(id -g):" >group
  LD_PRELOAD=$(find /usr/lib/ /lib/ -maxdepth 2 -name libnss_wrapper.so 2>/dev/null | head -n 1)
  export LD_PRELOAD NSS_WRAPPER_PASSWD="$work/passwd" NSS_WRAPPER_GROUP="$work/group"
}

# The server loads with its own configuration, because the original may need secrets, a network or more memory.
# It runs no background workers, which could start scheduled jobs. The agent syncs the files afterward.
configure_loading() {
  echo 'local all all trust' >hba.conf
  get_header setting >load.conf
  cat >>load.conf <<END
hba_file = '$work/hba.conf'
listen_addresses = ''
unix_socket_directories = '$work'
shared_buffers = $((memory_mb / 8 + 1))MB
maintenance_work_mem = $((memory_mb / 4 + 1))MB
fsync = off
full_page_writes = off
synchronous_commit = off
wal_level = minimal
max_wal_senders = 0
autovacuum = off
max_worker_processes = 0
timescaledb.restoring = on
END
  # A parallel index build allocates its memory in /dev/shm, which has only 64 MB by default.
  if postgres --describe-config </dev/null | grep -q '^max_parallel_maintenance_workers'; then
    echo 'max_parallel_maintenance_workers = 0' >>load.conf
  fi
}

has_older_extensions() {
  get_header extension >extensions
  [ -s extensions ] && grep -qFxf extensions other_versions
}

list_other_versions() {
  psql -XAtc "SELECT name || ' ' || version FROM pg_available_extension_versions
    EXCEPT SELECT name || ' ' || default_version FROM pg_available_extensions" </dev/null
}

# Create each extension in its dumped version, if the image has that version. Table rows pass through unchanged.
pin_extensions() {
  dumped="current_setting('cloudless.v' || md5(current_database() || '/\\1'), true)"
  clause="SELECT ' VERSION ' || quote_literal(version) FROM pg_available_extension_versions"
  clause="$clause WHERE quote_ident(name) = '\\1' AND version = $dumped"
  statement='CREATE EXTENSION IF NOT EXISTS \1 WITH SCHEMA \2'
  LC_ALL=C sed '/^COPY .* FROM stdin;$/,/^\\\.$/b
    /^-- Name: .*; Type: EXTENSION; /,/^CREATE EXTENSION /!b
    s#^CREATE EXTENSION IF NOT EXISTS \([^ ]*\) WITH SCHEMA \([^$]*\);$#'"DO \$do\$ BEGIN EXECUTE \
concat(\$sql\$$statement\$sql\$, ($clause)); END \$do\$;#"
}

# initdb has created the superuser, which can be neither dropped nor created again.
print_sql() {
  creation="CREATE ROLE $(get_header quoted_superuser);"
  while IFS= read -r line && [ "$line" != "$creation" ]; do
    case $line in 'DROP ROLE IF EXISTS '*) ;; *) printf '%s\n' "$line" ;; esac
  done
  if has_older_extensions; then pin_extensions; else cat; fi
  : >complete
}

check_tables() {
  if has pg_amcheck && [ -n "$(psql -XAtc "SELECT 1 FROM pg_available_extensions WHERE name = 'amcheck'")" ]; then
    pg_amcheck --all --install-missing
  else
    pg_dumpall >/dev/null
  fi
}

read_header
owner=$(get_header owner)
data_dir=$(get_header data_dir)
if [ -n "$(get_header uses_pgdata)" ]; then data_dir=${PGDATA:-$data_dir}; fi
PATH=$(get_header programs):$PATH
for programs in /usr/lib/postgresql/*/bin; do PATH=$PATH:$programs; done
PGUSER=$(get_header superuser)
unset PGHOSTADDR PGSERVICE PGOPTIONS
export PGUSER PGDATA="$data_dir" PGHOST="$work" PGDATABASE=postgres PGCTLTIMEOUT=3600

provide_user_name
configure_loading
create_data_dir
IFS=$newline
as_owner initdb --no-sync --auth=reject --username="$PGUSER" $(get_header initdb) </dev/null >/dev/null
as_owner pg_ctl start -ws -l "$work/log" -o "-c config_file=$work/load.conf" </dev/null ||
  fail_with_log "PostgreSQL did not start"

export PGOPTIONS='-c client_min_messages=error -c statement_timeout=0 -c default_transaction_read_only=off'
list_other_versions >other_versions
print_sql | psql -Xq -v ON_ERROR_STOP=1 >/dev/null
[ -e complete ] || fail "the dump could not be read to its end"
vacuumdb --all --analyze-only --quiet
if [ "$mode" = check ]; then check_tables; fi
as_owner pg_ctl stop -ws -m fast
as_owner env LC_ALL=C pg_controldata | grep -q 'state: *shut down$' || fail_with_log "PostgreSQL did not stop cleanly"

restore_files
rm -f "$data_dir/postmaster.opts"
version=$(get_header version)
[ "$version" = "$(cat "$data_dir/PG_VERSION")" ] || as_owner postgres -C port >/dev/null ||
  fail "this image rejects the configuration in the data; remove that setting, or use an image of PostgreSQL $version"
