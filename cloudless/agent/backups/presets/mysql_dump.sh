# Dump the MySQL or MariaDB server that runs on the volume. The arguments are the volume's mount paths.
client=$(find_program mariadb mysql 2>&1) || reject "$client"
dumper=$(find_program mariadb-dump mysqldump 2>&1) || reject "$dumper"
system_schemas="'mysql', 'sys', 'information_schema', 'performance_schema'"

# The clients read the socket from the configuration files, but the server's command line overrides it.
print_socket_option() {
  for name_file in $(grep -lxE 'mysqld|mariadbd' /proc/[0-9]*/comm 2>/dev/null); do
    if [ "$(cat "${name_file%comm}cgroup")" = "$(cat /proc/self/cgroup)" ]; then
      tr '\0' '\n' <"${name_file%comm}cmdline" | sed -n -e '/^--socket=/p' -e '/^--socket$/{n;s/^/--socket=/p;}'
    fi
  done | tail -n 1
}

connect() {
  program=$1
  shift
  "$program" --protocol=socket --host=localhost ${socket:+"$socket"} --user="$user" --default-character-set=utf8mb4 "$@"
}

query() { connect "$client" --batch --raw --skip-column-names -e "$1"; }

try_login() {
  user=$1
  export MYSQL_PWD="$2"
  answer=$(query "$3" 2>&1) && return
  errors=${errors:-$answer}
  return 1
}

log_in() {
  is_admin=yes probe='SELECT COUNT(*) FROM mysql.user'
  try_login root "$(read_variable MARIADB_ROOT_PASSWORD MYSQL_ROOT_PASSWORD MYSQL_PWD)" "$probe" && return
  try_login root '' "$probe" && return
  try_login "$(id -un 2>/dev/null)" '' "$probe" && return
  is_admin=
  if [ -n "$(read_variable MARIADB_RANDOM_ROOT_PASSWORD MYSQL_RANDOM_ROOT_PASSWORD MARIADB_ROOT_PASSWORD_HASH)" ]; then
    password=$(read_variable MARIADB_PASSWORD MYSQL_PASSWORD)
    try_login "$(read_variable MARIADB_USER MYSQL_USER)" "$password" 'SELECT 1' && return
  fi
  case $errors in # Only these codes mean that the server has denied the access.
    *'ERROR 1044'* | *'ERROR 1045'* | *'ERROR 1142'* | *'ERROR 1698'*) ;;
    *) fail "cannot log in to the database, which may still be starting ($errors)" ;;
  esac
  reject "cannot log in to the database ($errors); set MYSQL_ROOT_PASSWORD in the service to the current root password"
}

require_volume() {
  [ "$#" != 0 ] || return 0
  for path; do
    case $(pwd -P)/ in "$(cd "$path" && pwd -P)"/*) return ;; esac
  done
  reject "the server's data directory $data_dir is not in this volume"
}

require_complete_dump() {
  tables=$(query "SELECT CONCAT(table_schema, '.', table_name) FROM information_schema.tables
    WHERE table_schema NOT IN ($system_schemas) AND engine IN ('MyISAM', 'Aria', 'ARCHIVE', 'CSV') LIMIT 5")
  [ -z "$tables" ] || reject "cannot dump tables without transactions consistently: $tables;" \
    "convert them with ALTER TABLE ... ENGINE=InnoDB, or select another backup method"
  for name in innodb_data_home_dir innodb_log_group_home_dir innodb_undo_directory; do
    path=$(query "SELECT COALESCE(@@$name, '')")
    [ "${path:-.}" -ef . ] || reject "a dump cannot restore $name=$path; select another backup method"
  done
  stored=$(printf '%s\n' */ | grep -cvE '^(#.*|mysql|sys|performance_schema|lost\+found)/$') || :
  [ -n "$is_admin" ] || [ "$stored" -le "$(printf %s "$databases" | grep -c '')" ] ||
    reject "user $user cannot read all databases; set MYSQL_ROOT_PASSWORD in the service to the current root password"
}

describe_server() {
  write_header data_dir "$data_dir"
  owner=$(stat -c %U mysql)
  write_header owner "$owner"
  write_header version "$version"
  # These variables determine the format of the files, the contents of indexes, or whether a table can be loaded.
  variables=$(query "SHOW GLOBAL VARIABLES WHERE variable_name IN ('lower_case_table_names', 'character_set_server',
    'collation_server', 'innodb_page_size', 'innodb_data_file_path', 'innodb_file_per_table', 'innodb_undo_tablespaces',
    'innodb_default_row_format', 'innodb_ft_min_token_size', 'innodb_ft_max_token_size', 'innodb_ft_enable_stopword',
    'ngram_token_size', 'aria_block_size', 'max_heap_table_size')")
  for variable in $variables; do write_header option "--loose-$(printf %s "$variable" | tr '\t' =)"; done
  write_files .my-healthcheck.cnf mysqld-auto.cnf *.pem
  if [ -n "$is_admin" ]; then write_files *_upgrade_info; else write_header time_zones missing; fi
  write_header end
}

dump() {
  connect "$dumper" --single-transaction --quick --hex-blob --no-tablespaces --max-allowed-packet=1G $dump_options "$@"
}

# The accounts come first, because a view can be used only if its definer exists.
dump_system_tables() {
  set --
  for table in proc event innodb_index_stats innodb_table_stats gtid_slave_pos slave_master_info slave_relay_log_info; do
    set -- "$@" --ignore-table="mysql.$table"
  done
  dump "$@" --databases mysql
  echo 'FLUSH PRIVILEGES;'
}

quote() { printf "'%s'" "$(printf %s "$1" | sed "s/[\\\\']/&&/g")"; }

# Without the root password, only the application's account and the health check's accounts can be recreated.
dump_known_accounts() {
  echo 'SET NAMES utf8mb4;'
  creation=$(query 'SHOW CREATE USER CURRENT_USER()')
  case $creation in # MySQL hides the password hash from its owner.
    *"AS '<secret>'"*) creation="${creation%%"AS '<secret>'"*}BY $(quote "$password")${creation#*"'<secret>'"}" ;;
    *'AS <secret>'*) creation="${creation%%'AS <secret>'*}BY $(quote "$password")${creation#*'<secret>'}" ;;
  esac
  grants=$(query 'SHOW GRANTS')
  printf '%s;\n' "$creation" $grants
  if [ -f .my-healthcheck.cnf ]; then
    secret=$(quote "$(sed -n 's/^password=//p' .my-healthcheck.cnf)")
    for host in localhost 127.0.0.1 ::1; do
      printf '%s;\n' "CREATE USER healthcheck@'$host' IDENTIFIED BY $secret" \
        "GRANT ${MARIADB_HEALTHCHECK_GRANTS:-USAGE} ON *.* TO healthcheck@'$host'"
    done
  fi
  if [ -n "${MARIADB_MYSQL_LOCALHOST_USER:-}" ]; then
    echo "GRANT ${MARIADB_MYSQL_LOCALHOST_GRANTS:-USAGE} ON *.* TO mysql@localhost IDENTIFIED VIA unix_socket;"
  fi
  hash=$(read_variable MARIADB_ROOT_PASSWORD_HASH)
  if [ -n "$hash" ]; then
    echo "ALTER USER root@localhost IDENTIFIED BY PASSWORD $(quote "$hash");"
  else
    echo 'ALTER USER root@localhost ACCOUNT LOCK;'
  fi
}

IFS=$newline
socket=$(print_socket_option)
log_in
data_dir=$(query 'SELECT @@datadir')
version=$(query 'SELECT @@version')
databases=$(query "SELECT schema_name FROM information_schema.schemata
  WHERE schema_name NOT IN ($system_schemas) AND schema_name NOT LIKE '#mysql50#%' ORDER BY 1")
case $("$dumper" --help) in
  *--set-gtid-purged*) dump_options=--set-gtid-purged=OFF ;; # Reading the GTIDs would lock all tables.
  *--dump-history*) dump_options=--dump-history ;;
  *) dump_options= ;;
esac
cd "$data_dir"
require_volume "$@"
require_complete_dump
start_dump
describe_server
set -f
if [ -n "$is_admin" ]; then dump_system_tables; else dump_known_accounts; fi
if [ -n "$databases" ]; then dump --routines --events --triggers --databases -- $databases; fi
