# Replay the segments in $WAL onto a copy of a data directory. The argument is the last time to include, or "end".
#
# The target is the position of a commit. A target time would fail for an idle database, and would include the first
# half of a later DROP DATABASE. The server fails if it does not reach the position.
limit=$1
cd "$PGDATA"
work=$(mktemp -d)

# Like find_last_commit, from the last checkpoint to the end of the directory $1.
scan() { find_last_commit "$limit" --path="$1" --start="$redo" "$redo_segment" "$(list_segments "$1" | tail -n 1)"; }

# The original configuration may need secrets or a network, or may archive the log. The agent syncs the files afterward.
configure() {
  cat >"$work/replay.conf" <<END
restore_command = 'cp $WAL/%f %p 2>/dev/null'
recovery_target_lsn = '$target'
recovery_target_timeline = current
recovery_target_action = promote
hot_standby = off
fsync = off
wal_recycle = off
wal_level = $(read_control 'wal_level setting')
track_commit_timestamp = $(read_control 'track_commit_timestamp setting')
max_prepared_transactions = $(($(read_control 'max_prepared_xacts setting') + 100))
max_locks_per_transaction = $(read_control 'max_locks_per_xact setting')
max_replication_slots = $(($(ls pg_replslot | wc -l) + 100))
END
}

# Without recovery.signal, the copy of a stopped server would ignore the log.
replay() {
  rm -f postmaster.pid
  touch recovery.signal postgresql.auto.conf
  mv postgresql.auto.conf postgresql.auto.conf.original
  postgres --single -c config_file="$work/replay.conf" template1 </dev/null >"$work/log" 2>&1 ||
    fail_with_log 'PostgreSQL cannot replay the log'
  mv postgresql.auto.conf.original postgresql.auto.conf
  [ "$(read_control 'Database cluster state')" = 'shut down' ] || fail_with_log 'PostgreSQL did not stop cleanly'
}

version=$(cat PG_VERSION)
pg_waldump --version | grep -qE "\) $version([^0-9]|$)" || fail "the image does not contain PostgreSQL $version"
redo=$(pad_position "$(read_control "Latest checkpoint's REDO location")")
redo_segment=$(read_control "Latest checkpoint's REDO WAL file")

set -- $(scan pg_wal)
[ "$#" = 2 ] || fail 'the base backup contains a commit after the requested time; select a time a few seconds later'
own=$1

mkdir "$work/merged"
for directory in "$PWD/pg_wal" "$WAL"; do
  find "$directory" -maxdepth 1 -type f -exec sh -c 'ln -sf "$@" "$0"' "$work/merged" {} +
done
set -- $(scan "$work/merged")
target=$1 time=$2
if [ "$#" = 2 ]; then
  set -- $(find_last_received)
  if is_after "$1" "$target" && is_after "$1" "$own" && is_after "$1" "$redo"; then
    fail "a part of the log between the positions $redo and $1 is missing or damaged"
  fi
fi

# A copy can be ahead of the receiver, whose shorter segment must not replace its own.
if is_after "$target" "$own"; then
  configure
  replay
  echo "last commit: $time"
fi
