# Print the time of the last commit in the segments in $WAL.
set -- $(find_last_received)
echo "last commit: $2"
