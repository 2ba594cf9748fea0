# Print the time of the last commit in the segments in $WAL.
pg_waldump --version >/dev/null || fail 'cannot run pg_waldump'
set -- $(find_last_received)
echo "last commit: $2"
