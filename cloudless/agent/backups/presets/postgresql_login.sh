# Find the PostgreSQL server that runs on a volume, and log in to it.

find_server() {
  [ "$#" != 0 ] || set -- "${PGDATA:-/var/lib/postgresql}"
  pid_file=$(for path; do find "$path/" -maxdepth 4 -name postmaster.pid 2>/dev/null || :; done)
  case $pid_file in
    '') fail "no PostgreSQL server is running on a data directory in $*" ;;
    *"$newline"*) fail "the volume contains several PostgreSQL servers; remove any stale file among these: $pid_file" ;;
  esac
  data_dir=$(dirname "$pid_file")
  cd "$data_dir"
  owner=$(stat -c %U PG_VERSION)
  programs=$(sed -n '1s|/post[a-z]*\( ".*\)\{0,1\}$||p' postmaster.opts)
  PGPORT=$(sed -n 4p postmaster.pid)
  PGHOST=$(sed -n 5p postmaster.pid)
  unset PGHOSTADDR PGSERVICE PGCLIENTENCODING
  export PGPORT PGHOST="${PGHOST:-127.0.0.1}"
}

# The path of the programs comes from the volume, so root must not use it.
run_client() { as_owner env PATH="${programs:-/usr/bin}:$PATH" "$@"; }

query() { run_client psql -XAtqw -c "$1"; }

log_in() {
  PGPASSWORD=$(read_variable POSTGRES_PASSWORD PGPASSWORD)
  export PGPASSWORD PGUSER PGDATABASE
  errors=
  for PGUSER in "$(read_variable POSTGRES_USER)" "${PGUSER:-}" postgres "$owner"; do
    [ -n "$PGUSER" ] || continue
    for PGDATABASE in postgres template1; do
      answer=$(query "SELECT 'superuser=' || current_setting('is_superuser')" 2>&1) || :
      case $answer in *superuser=on*) return ;; esac
    done
    errors=${errors:-$answer}
  done
  fail "cannot log in to PostgreSQL as a superuser ($errors); set POSTGRES_USER and POSTGRES_PASSWORD in the workload"
}
