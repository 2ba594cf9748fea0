# Describe the PostgreSQL server to which `log_in` has connected, for the header of a dump.

# Print the options of the server's command line as NAME=VALUE.
list_options() {
  sed 's/^[^"]*"//; s/"$//; s/" "/\n/g' postmaster.opts | sed -E 's/^(-c ?|--)//' |
    grep -E '^[A-Za-z_][A-Za-z0-9_.-]*=' | while IFS== read -r name value; do
    printf '%s=%s\n' "$(printf %s "$name" | tr A-Z- a-z_)" "$value"
  done
}

# Print the libraries and the settings of extensions from the command line, in the syntax of a configuration file.
list_option_settings() {
  list_options | grep -E '^(shared_preload_libraries|[^=]*\.[^=]*)=' | sed "s/['\\]/&&/g; s/=/ = '/; s/\$/'/"
}

is_mounted() {
  awk -v file="$1/" '$5 != "/" && index(file, $5 "/") == 1 { found = 1 } END { exit !found }' /proc/self/mountinfo
}

# Print the settings that a server needs to read or load the data, wherever this server got them. The last value counts.
# pg_settings lacks the settings of a library that has not been loaded.
list_settings() {
  list_option_settings
  query "
    SELECT format('%s = %s', name, ltrim(quote_literal(translate(setting, chr(10), ' ')), 'E')) FROM (
      SELECT name, setting, seqno FROM pg_file_settings WHERE applied AND name LIKE '%.%'
      UNION ALL
      SELECT name, setting, NULL FROM pg_settings WHERE source IN ('configuration file', 'command line')
        AND (name LIKE '%.%' OR name IN ('shared_preload_libraries', 'max_locks_per_transaction'))
    ) settings ORDER BY seqno NULLS LAST"
  # Another image has its own configuration, so it need not contain the libraries that this image has selected.
  file=$(query "SELECT sourcefile FROM pg_settings WHERE name = 'shared_preload_libraries'")
  case $file in
    '' | "$data_dir"/* | "${PRIVATE_CONFIG:-}") ;;
    *) is_mounted "$file" || echo "cloudless.optional_libraries = 'on'" ;;
  esac
}

# pg_dumpall omits the versions of extensions. The name of each setting identifies a database and an extension.
describe_extensions() {
  databases=$(query "SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2")
  printf '%s\n' "$databases" | while IFS= read -r PGDATABASE; do
    # The owner of a database could otherwise override the functions that the superuser calls.
    export PGOPTIONS='-c search_path=pg_catalog'
    query "
      SELECT '-- cloudless ' || line FROM pg_extension, unnest(ARRAY[
        format('extension %s %s', extname, extversion),
        format('extension_database %s %I', extname, current_database()),
        format('setting cloudless.v%s = %L', md5(current_database() || '/' || quote_ident(extname)), extversion)
      ]) line WHERE extname <> 'plpgsql'" </dev/null
  done
}

write_dump_header() {
  skipped=$(query "SELECT datname FROM pg_database WHERE NOT datallowconn AND datname <> 'template0'")
  [ -z "$skipped" ] || reject "cannot dump databases that accept no connections: $skipped; set their ALLOW_CONNECTIONS"
  start_dump
  write_header data_dir "$data_dir"
  if [ "$data_dir" -ef "${PGDATA:-}" ]; then write_header uses_pgdata yes; fi
  write_header owner "$owner"
  write_header programs "$programs"
  write_header version "$(cat PG_VERSION)"
  # The locale columns differ between versions, so they are read from JSON.
  query "
    SELECT '-- cloudless ' || line FROM pg_roles r, pg_database d, to_jsonb(d) j, unnest(ARRAY[
      'superuser ' || rolname,
      'quoted_superuser ' || quote_ident(rolname),
      'initdb --encoding=' || pg_encoding_to_char(encoding),
      'initdb --lc-collate=' || datcollate,
      'initdb --lc-ctype=' || datctype,
      'initdb --locale-provider=' || CASE j->>'datlocprovider' WHEN 'i' THEN 'icu' WHEN 'b' THEN 'builtin' END,
      'initdb --' || CASE j->>'datlocprovider' WHEN 'i' THEN 'icu' WHEN 'b' THEN 'builtin' END
        || '-locale=' || coalesce(j->>'datlocale', j->>'daticulocale'),
      'initdb --wal-segsize=' || nullif(pg_size_bytes(current_setting('wal_segment_size')) >> 20, 16),
      CASE current_setting('data_checksums') WHEN 'on' THEN 'initdb --data-checksums' END
    ]) line WHERE r.oid = 10 AND datname = 'template0' AND line IS NOT NULL"
  settings=$(list_settings)
  printf '%s\n' "$settings" | sed 's/^/-- cloudless setting /'
  describe_extensions
  write_files *.conf conf.d/* *.crt *.crl *.key *.pem
  write_header end
}

# Without --clean, the dump lacks the privileges and settings of the databases postgres and template1.
DUMP_OPTIONS='--no-password --clean --if-exists --no-tablespaces'
