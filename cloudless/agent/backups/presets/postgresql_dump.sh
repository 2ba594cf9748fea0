# Dump the PostgreSQL server that runs on the volume. The arguments are the volume's mount paths.

# pg_dumpall omits the versions of extensions. The name of each setting identifies a database and an extension.
describe_extensions() {
  databases=$(query "SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2")
  printf '%s\n' "$databases" | while IFS= read -r PGDATABASE; do
    # The owner of a database could otherwise override the functions that the superuser calls.
    export PGOPTIONS='-c search_path=pg_catalog'
    query "
      SELECT '-- cloudless ' || line FROM pg_extension, unnest(ARRAY[
        format('extension %s %s', extname, extversion),
        format('setting cloudless.v%s = %L', md5(current_database() || '/' || quote_ident(extname)), extversion)
      ]) line WHERE extname <> 'plpgsql'" </dev/null
  done
}

describe_server() {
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
    ]) line WHERE r.oid = 10 AND datname = 'template0' AND line IS NOT NULL
    UNION ALL
    SELECT format('-- cloudless setting %s = %s', name, ltrim(quote_literal(translate(setting, chr(10), ' ')), 'E'))
    FROM pg_settings WHERE source IN ('configuration file', 'command line')
      AND (name LIKE '%.%' OR name IN ('shared_preload_libraries', 'max_locks_per_transaction'))"
  describe_extensions
  write_files *.conf conf.d/* *.crt *.crl *.key *.pem
  write_header end
}

find_server "$@"
log_in
skipped=$(query "SELECT datname FROM pg_database WHERE NOT datallowconn AND datname <> 'template0'")
[ -z "$skipped" ] || fail "cannot dump databases that accept no connections: $skipped; set their ALLOW_CONNECTIONS"
describe_server
# Without --clean, the dump lacks the privileges and settings of the databases postgres and template1.
run_client pg_dumpall --no-password --clean --if-exists --no-tablespaces
