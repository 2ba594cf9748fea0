# Dump the PostgreSQL server that runs on the volume. The arguments are the volume's mount paths.
find_server "$@"
log_in
write_dump_header
run_client pg_dumpall $DUMP_OPTIONS
