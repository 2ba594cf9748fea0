# Load a dump from stdin into a new data directory. The arguments are the memory in MB, and "restore" or "check".
memory_mb=$1 mode=$2
server=$(find_program mariadbd mysqld)
client=$(find_program mariadb mysql)

run_sql() {
  "$client" --no-defaults --socket="$work/socket" --user=root --default-character-set=utf8mb4 --batch --raw \
    --skip-column-names --binary-mode --comments --max-allowed-packet=1G "$@"
}

# The original configuration may need secrets, a network or more memory, so the server reads no configuration file.
print_options() {
  printf '%s\n' --no-defaults --datadir="$data_dir" --innodb-buffer-pool-size=$((memory_mb / 4))M
  if [ "$(id -u)" = 0 ]; then echo "--user=$owner"; fi
  get_header option
}

print_product() {
  case $1 in *MariaDB*) echo MariaDB ;; *) echo MySQL ;; esac
}

initialize() {
  if [ "$product" = MariaDB ]; then
    installer=$(find_program mariadb-install-db mysql_install_db)
    "$installer" $(print_options) --rpm --cross-bootstrap --skip-test-db --auth-root-authentication-method=normal
  else
    "$server" $(print_options) --initialize-insecure
  fi
}

# Commits are not flushed, because the agent syncs the files afterward.
start_server() {
  "$server" $(print_options) --socket="$work/socket" --pid-file="$work/pid" --skip-networking --loose-mysqlx=OFF \
    --skip-log-bin --event-scheduler=OFF --performance-schema=OFF --secure-file-priv="$work" --max-allowed-packet=1G \
    --innodb-flush-log-at-trx-commit=0 --innodb-doublewrite=0 --innodb-strict-mode=0 --automatic-sp-privileges=0 \
    --loose-mysql-native-password=ON "$@" </dev/null >log 2>&1 &
  server_pid=$!
  until run_sql -e 'DO 1' </dev/null 2>/dev/null; do
    kill -0 "$server_pid" 2>/dev/null || fail_with_log "$product did not start"
    sleep 0.2
  done
}

stop_server() {
  kill "$server_pid"
  wait "$server_pid" || fail_with_log "$product did not stop cleanly"
}

load_time_zones() {
  "$(find_program mariadb-tzinfo-to-sql mysql_tzinfo_to_sql)" /usr/share/zoneinfo 2>/dev/null | run_sql mysql
}

check_tables() {
  run_sql >checks.sql <<'END'
SELECT CONCAT('CHECK TABLE `', REPLACE(table_schema, '`', '``'), '`.`', REPLACE(table_name, '`', '``'), '`;')
FROM information_schema.tables WHERE engine = 'InnoDB' AND table_type <> 'SEQUENCE'
END
  run_sql <checks.sql >results
  if grep -iE '[[:space:]]check[[:space:]]error[[:space:]]' results >log; then fail_with_log "tables are damaged"; fi
}

IFS=$newline
unset MYSQL_PWD MYSQL_HOST MARIADB_HOST MYSQL_TCP_PORT
read_header
owner=$(get_header owner)
data_dir=$(get_header data_dir)
version=$(get_header version)
installed=$("$server" --no-defaults --version)
product=$(print_product "$version")
[ "$product" = "$(print_product "$installed")" ] || fail "this backup needs an image of $product ${version%%-*}"

create_data_dir
initialize </dev/null >log 2>&1 || fail_with_log "cannot initialize the data directory"
start_server
run_sql -e "DELETE FROM mysql.user WHERE user = 'root' AND host <> 'localhost'" </dev/null # These have no password.
if [ -n "$(get_header time_zones)" ] && [ -d /usr/share/zoneinfo ]; then load_time_zones </dev/null; fi
run_sql >/dev/null
stop_server

# MySQL would not notice that the loaded system tables are older than its data directory.
case $installed in
  *MariaDB* | *" ${version%.*}."*) ;;
  *)
    start_server --upgrade=FORCE --skip-grant-tables
    stop_server
    ;;
esac
if [ "$mode" = check ]; then
  start_server --skip-grant-tables
  check_tables
  stop_server
fi
restore_files
