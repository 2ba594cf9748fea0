# Prepare the running server for streaming and describe it, or remove the preparations.
# The arguments are "add" or "remove", the stream's ID and the volume's mount paths. Stdin has the role's password.
mode=$1 stream=$2
shift 2
read -r secret
# The agent connects from 127.0.0.2, and this script from 127.0.0.1.
rule='host replication cloudless_wal 127.0.0.0/30 scram-sha-256'
rule_pattern='^[[:space:]]*host[[:space:]]+replication[[:space:]]+cloudless_wal[[:space:]]'
owns_setting='cloudless has set wal_keep_size'
export PGOPTIONS='-c search_path=pg_catalog -c default_transaction_read_only=off -c synchronous_commit=local
  -c password_encryption=scram-sha-256 -c statement_timeout=10s'

# The password must appear in no argument, log or statement statistics, because copies of the data can include those.
run_sql() {
  run_client psql -XAtqw -v ON_ERROR_STOP=1 -c 'SET pg_stat_statements.track_utility = off; SET pgaudit.log = none' \
    -c 'SET log_statement = none; SET log_min_duration_statement = -1; SET log_min_error_statement = panic' -f -
}

# An entry of the data directory that is a symlink or a mount point is not part of the volume.
is_external() { [ -L "$1" ] || grep -qF " $(pwd -P)/$1 " /proc/mounts; }

check_server() {
  obstacle=$(query "SELECT CASE
    WHEN current_setting('server_version_num')::int < 130000 THEN 'PostgreSQL 13 or newer is required'
    WHEN pg_is_in_recovery() THEN 'the server is a replica'
    WHEN current_setting('wal_level') = 'minimal' THEN 'wal_level is minimal; set it to replica'
    WHEN current_setting('max_wal_senders') = '0' THEN 'max_wal_senders is 0; remove that setting'
    WHEN current_setting('fsync') = 'off' THEN 'fsync is off; remove that setting'
    WHEN current_setting('synchronous_standby_names') LIKE '%*%'
      THEN 'commits would wait for the receiver; replace the * in synchronous_standby_names with names'
    WHEN (SELECT count(*) FROM pg_tablespace) > 2 THEN 'the server has tablespaces outside its data directory'
    END")
  [ -z "$obstacle" ] || reject "$obstacle"
  if is_external pg_wal; then reject 'pg_wal is outside the data directory'; fi
  for program in pg_receivewal pg_waldump pg_controldata awk; do
    [ -x "$programs/$program" ] || has "$program" || reject "the image does not contain $program"
  done
}

# Replace the file atomically, with $1 as its first line. A full disk or a power failure leaves the old file.
write_rules() {
  as_owner sh -ec '
    cp -p pg_hba.conf pg_hba.conf.new
    { [ -z "$1" ] || echo "$1"; grep -aEv "$2" pg_hba.conf; } >pg_hba.conf.new
    sync pg_hba.conf.new
    mv pg_hba.conf.new pg_hba.conf' sh "$1" "$rule_pattern"
}

can_stream() (
  export PGPASSWORD="$secret" PGOPTIONS=''
  run_client psql -XAtqw -c IDENTIFY_SYSTEM 'host=127.0.0.1 user=cloudless_wal replication=true sslmode=disable'
) >/dev/null 2>&1

add_access() {
  has_rule=$(query "SELECT count(*) > 0 FROM pg_hba_file_rules WHERE database = '{replication}'
    AND user_name = '{cloudless_wal}' AND address = '127.0.0.0'")
  if [ "$has_rule" != t ]; then
    rules=$(query 'SHOW hba_file')
    is_valid=$(query 'SELECT bool_and(error IS NULL) FROM pg_hba_file_rules')
    [ "$is_valid" = t ] || reject "$rules has an error or no rules; see the view pg_hba_file_rules"
    if [ ! "$rules" -ef pg_hba.conf ] || is_external pg_hba.conf; then
      reject "add this line at the start of $rules: $rule"
    fi
    write_rules "$rule"
  elif can_stream; then
    return
  fi
  run_sql >/dev/null <<END
SELECT 'CREATE ROLE cloudless_wal' WHERE to_regrole('cloudless_wal') IS NULL \gexec
ALTER ROLE cloudless_wal REPLICATION LOGIN PASSWORD '$secret';
SELECT pg_reload_conf();
END
}

# A value that the user has set stays in effect. Later runs write nothing, so an idle server stays idle.
keep_and_describe_log() {
  run_sql <<END
SELECT unnest(ARRAY['COMMENT ON ROLE cloudless_wal IS ''$owns_setting''',
  'ALTER SYSTEM SET wal_keep_size = ''512MB''', 'SELECT pg_reload_conf()'])
FROM pg_settings WHERE name = 'wal_keep_size' AND source = 'default' \gexec
SELECT unnest(ARRAY[
  'time_ms ' || floor(extract(epoch FROM now()) * 1000)::bigint,
  'position ' || (lsn - '0/0'),
  'current_segment ' || segment,
  'oldest_segment ' || (
    SELECT min(name COLLATE "C") FROM pg_ls_waldir() WHERE length(name) = 24 AND left(name, 8) = left(segment, 8)),
  'history ' || system_identifier || '/' || left(segment, 8),
  'segment_bytes ' || pg_size_bytes(current_setting('wal_segment_size')),
  'port ' || current_setting('port')
]) FROM pg_current_wal_flush_lsn() lsn, pg_walfile_name(lsn) segment, pg_control_system();
SELECT pg_sleep(0.5);
SELECT 'received_position ' || coalesce(max(flush_lsn - '0/0'), 0) FROM pg_stat_replication
WHERE application_name = 'cloudless-$stream';
END
}

remove_preparations() {
  if ! is_external pg_hba.conf && as_owner grep -Eqs "$rule_pattern" pg_hba.conf; then write_rules ''; fi
  run_sql >/dev/null <<END
SELECT 'ALTER SYSTEM RESET wal_keep_size' WHERE current_setting('wal_keep_size', true) = '512MB'
  AND shobj_description(to_regrole('cloudless_wal'), 'pg_authid') = '$owns_setting' \gexec
SELECT 'DROP ROLE cloudless_wal' WHERE to_regrole('cloudless_wal') IS NOT NULL AND NOT pg_is_in_recovery() \gexec
SELECT pg_reload_conf();
END
}

# This test needs no login. The directory global contains the table of roles.
has_preparations() { as_owner sh -c 'grep -qs cloudless_wal pg_hba.conf global/[0-9]*'; }

find_server "$@"
if [ "$mode" = remove ]; then
  if ! (log_in) 2>/dev/null && ! has_preparations; then exit 0; fi
  log_in
  remove_preparations
else
  # An obstacle would end an open stream, which outlasts a short period with an outdated password.
  if [ -z "$stream" ]; then reports_obstacles=yes; fi
  log_in
  reports_obstacles=yes
  check_server
  add_access
  keep_and_describe_log
fi
