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

try_password() {
  PGPASSWORD=$1
  for PGUSER in "$(read_variable POSTGRES_USER)" "$given_user" postgres "$owner"; do
    [ -n "$PGUSER" ] || continue
    for PGDATABASE in postgres template1; do
      answer=$(query "SELECT 'superuser=' || current_setting('is_superuser')" 2>&1) || :
      case $answer in *superuser=on*) return ;; esac
    done
    errors=${errors:-$answer}
  done
  return 1
}

try_passwords() {
  errors=
  if [ -n "$bitnami_password" ] && try_password "$bitnami_password"; then return; fi
  try_password "$given_password"
}

log_in() {
  given_user=${PGUSER:-}
  given_password=$(read_variable POSTGRES_PASSWORD PGPASSWORD)
  # In Bitnami's image, a custom user is not a superuser, and the user postgres then has its own variable.
  bitnami_password=$(read_variable POSTGRESQL_POSTGRES_PASSWORD POSTGRES_POSTGRES_PASSWORD POSTGRESQL_PASSWORD) || :
  export PGPASSWORD PGUSER PGDATABASE
  if try_passwords; then return; fi
  run_client pg_isready -q || fail "cannot log in to PostgreSQL, which may still be starting ($errors)"
  # The server may have become ready after the first attempt.
  if try_passwords; then return; fi
  case $errors in *'too many clients'* | *'connection slots'*) fail "cannot log in to PostgreSQL ($errors)" ;; esac
  reject "cannot log in to PostgreSQL as a superuser ($errors); set POSTGRES_USER and POSTGRES_PASSWORD in the" \
    "service, or POSTGRESQL_POSTGRES_PASSWORD for Bitnami's image"
}
