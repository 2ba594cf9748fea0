# Dump the PostgreSQL server that runs on the volume. The arguments are the volume's mount paths.
find_server "$@"
log_in
run_client pg_dumpall --version >/dev/null 2>&1 || reject 'the image does not contain pg_dumpall'
write_dump_header
run_client pg_dumpall $DUMP_OPTIONS
