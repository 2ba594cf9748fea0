# Load a dump from stdin into a new data directory. The arguments are the memory in MB, and "restore" or "check".
memory_mb=$1 mode=$2

# initdb requires an entry in /etc/passwd. The official images and Bitnami's include nss_wrapper for other users.
provide_user_name() {
  if id -un >/dev/null 2>&1; then return; fi
  echo "postgres:x:$(id -u):$(id -g)::$work:/bin/sh" >passwd
  echo "postgres:x:$(id -g):" >group
  LD_PRELOAD=${NSS_WRAPPER_LIB:-$(find /usr/lib/ /lib/ -maxdepth 2 -name libnss_wrapper.so 2>/dev/null | head -n 1)}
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
lc_messages = 'C'
timescaledb.restoring = on
END
  # A parallel index build allocates its memory in /dev/shm, which has only 64 MB by default.
  if postgres --describe-config </dev/null | grep -q '^max_parallel_maintenance_workers'; then
    echo 'max_parallel_maintenance_workers = 0' >>load.conf
  fi
}

start_server() {
  libraries=$(sed -n 's/^shared_preload_libraries = //p' load.conf | tail -n 1 | tr -d " '\"" | tr , '\n')
  until as_owner pg_ctl start -ws -l "$work/log" -o "-c config_file=$work/load.conf" </dev/null 2>/dev/null; do
    missing=$(sed -n 's/.*FATAL: *could not access file "\([^"]*\)".*/\1/p' log | tail -n 1)
    [ -n "$missing" ] && printf '%s\n' "$libraries" | grep -qxF "$missing" || fail_with_log 'PostgreSQL did not start'
    grep -q '^cloudless.optional_libraries ' load.conf ||
      fail "the image lacks the library $missing; use an image that has it, or remove it from shared_preload_libraries"
    libraries=$(printf '%s\n' "$libraries" | grep -vxF "$missing" || :)
    echo "shared_preload_libraries = '$(printf %s "$libraries" | tr '\n' ,)'" >>load.conf
  done
}

require_extensions() {
  psql -XAtc 'SELECT name FROM pg_available_extensions' </dev/null >available
  for name in $(get_header extension | cut -d ' ' -f 1 | grep -vxFf available); do
    databases=$(get_header "extension_database $name" | tr '\n' ,)
    remedy="run DROP EXTENSION $name in the original databases${databases:+ ${databases%,}} if nothing needs it"
    fail "the image lacks the extension $name; use an image that has it, or $remedy"
  done
}

has_older_extensions() {
  psql -XAtc "SELECT name || ' ' || version FROM pg_available_extension_versions
    EXCEPT SELECT name || ' ' || default_version FROM pg_available_extensions" </dev/null >other_versions
  get_header extension >extensions
  [ -s extensions ] && grep -qFxf extensions other_versions
}

# Return whether the dump was written for a version before $1, and is loaded into that version or a later one.
crosses_version() {
  written=$(get_header dumped_with)
  written=${written:-$(get_header version)}
  loaded=$(cat "$data_dir/PG_VERSION")
  [ "${written%.*}" -lt "$1" ] && [ "${loaded%.*}" -ge "$1" ]
}

# Before version 15, every role could create objects in the schema public, so the dump does not mention that privilege.
# The dump creates all its databases from template0.
alter_public_schema() {
  psql -Xq -v ON_ERROR_STOP=1 <<END
ALTER DATABASE template0 ALLOW_CONNECTIONS true;
\connect template0
$1;
\connect postgres
ALTER DATABASE template0 ALLOW_CONNECTIONS false;
END
}

# Up to version 1.1, the functions of earthdistance need a search path, which a dump does not set.
write_earthdistance_fix() {
  cat >earthdistance.sql <<'END'
DO $do$ DECLARE member regprocedure; BEGIN
  FOR member IN SELECT p.oid FROM pg_extension e, pg_depend d, pg_proc p, pg_language l
    WHERE extname = 'earthdistance' AND extversion IN ('1.0', '1.1') AND refobjid = e.oid
      AND classid = 'pg_proc'::regclass AND objid = p.oid AND prolang = l.oid AND lanname = 'sql'
  LOOP
    EXECUTE format('ALTER FUNCTION %s SET search_path = %s', member, (
      SELECT string_agg(extnamespace::regnamespace::text, ',') FROM pg_extension
      WHERE extname IN ('cube', 'earthdistance')));
  END LOOP;
END $do$;
END
}

# Print the sed commands that adapt the dump to this image.
list_edits() {
  # Only the minor releases since August 2025 have this command.
  if ! psql --help=commands </dev/null | grep -q restrict; then
    printf '%s\n' '/^\\\(un\)\{0,1\}restrict [A-Za-z0-9]*$/d'
  fi
  # From version 16 on, the grantor of a membership must be the first superuser, or have the admin option.
  if crosses_version 16; then
    printf '%s\n' '1,/^\\connect /s/^\(GRANT .*\) GRANTED BY .*;$/\1;/'
  fi
  # Some minor releases, such as 15.20, add an internal option to each column. An earlier pg_dump does not omit it.
  if [ -n "$(get_header dumped_with)" ]; then
    printf '%s\n' '/^ALTER .* ALTER COLUMN .* SET (.*pg_attver=[0-9]*.*);$/{' \
      's/ SET (pg_attver=[0-9]*);$/ RESET (n_distinct);/' 's/(pg_attver=[0-9]*, /(/' 's/, pg_attver=[0-9]*//' '}'
  fi
  if get_header extension | grep -q '^earthdistance '; then
    write_earthdistance_fix
    printf '%s\n' '/^CREATE EXTENSION IF NOT EXISTS earthdistance WITH SCHEMA /{' 'r earthdistance.sql' b '}'
  fi
  # Create each other extension in its dumped version, if the image has that version.
  if has_older_extensions; then
    dumped="current_setting('cloudless.v' || md5(current_database() || '/\\1'), true)"
    clause="SELECT ' VERSION ' || quote_literal(version) FROM pg_available_extension_versions"
    clause="$clause WHERE quote_ident(name) = '\\1' AND version = $dumped"
    statement='CREATE EXTENSION IF NOT EXISTS \1 WITH SCHEMA \2'
    block="DO \$do\$ BEGIN EXECUTE concat(\$sql\$$statement\$sql\$, ($clause)); END \$do\$;"
    printf '%s\n' '/^-- Name: .*; Type: EXTENSION; /,/^CREATE EXTENSION /!b' \
      's#^CREATE EXTENSION IF NOT EXISTS \([^ ]*\) WITH SCHEMA \([^$]*\);$#'"$block#"
  fi
}

# Table rows pass through unchanged.
edit_sql() {
  if [ -s edits ]; then LC_ALL=C sed -e '/^COPY .* FROM stdin;$/,/^\\\.$/b' -f edits; else cat; fi
  : >edited
}

# initdb has created the superuser, which can be neither dropped nor created again.
print_sql() {
  creation="CREATE ROLE $(get_header quoted_superuser);"
  while IFS= read -r line && [ "$line" != "$creation" ]; do
    case $line in 'DROP ROLE IF EXISTS '*) ;; *) printf '%s\n' "$line" ;; esac
  done
  cat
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
start_server

export PGOPTIONS='-c client_min_messages=error -c statement_timeout=0 -c default_transaction_read_only=off'
require_extensions
list_edits >edits
if crosses_version 15; then alter_public_schema 'GRANT CREATE ON SCHEMA public TO PUBLIC'; fi
print_sql | edit_sql | psql -Xq -v ON_ERROR_STOP=1 >/dev/null
[ -e complete ] && [ -e edited ] || fail "the dump could not be read to its end"
if crosses_version 15; then alter_public_schema 'REVOKE CREATE ON SCHEMA public FROM PUBLIC'; fi
vacuumdb --all --analyze-only --quiet
if [ "$mode" = check ]; then check_tables; fi
as_owner pg_ctl stop -ws -m fast
as_owner env LC_ALL=C pg_controldata | grep -q 'state: *shut down$' || fail_with_log "PostgreSQL did not stop cleanly"

restore_files
rm -f "$data_dir/postmaster.opts"
version=$(get_header version)
[ "$version" = "$(cat "$data_dir/PG_VERSION")" ] || as_owner postgres -C port >/dev/null ||
  fail "this image rejects the configuration in the data; remove that setting, or use an image of PostgreSQL $version"
