# The functions for a container that has PostgreSQL's programs, but no running server and no network.
for programs in /usr/lib/postgresql/*/bin; do PATH=$PATH:$programs; done
export TZ=UTC

read_control() { LC_ALL=C pg_controldata | sed -n "s/^$1: *//p"; }

# Positions are padded, so that they can be compared as text.
pad_position() { printf '%08X/%08X' "0x${1%/*}" "0x${1#*/}"; }

is_after() { LC_ALL=C expr "x$1" \> "x$2" >/dev/null; }

list_segments() { LC_ALL=C ls "$1" | grep -E '^[0-9A-F]{24}$'; }

# Print "POSITION TIME" for the last commit up to the time $1, followed by "more" if a later commit exists.
# The other arguments are for pg_waldump, which reports the end of every log as an error.
find_last_commit() (
  limit=$1
  shift
  export LC_ALL=C
  pg_waldump --rmgr=Transaction "$@" 2>/dev/null | awk -v limit="$limit" '
    match($0, /desc: COMMIT(_PREPARED [0-9]+:)? /) {
      time = substr($0, RSTART + RLENGTH, 10) "T" substr($0, RSTART + RLENGTH + 11, 15)
      if (time > (limit "")) { more = "more"; exit }
      line = $0
      last = time
    }
    END {
      if (!match(line, /lsn: [0-9A-F]+.[0-9A-F]+/)) { print "0", "-", more; exit }
      position = "0000000" substr(line, RSTART + 5, RLENGTH - 5)
      print substr(position, length(position) - 16), last, more
    }'
)

# Like find_last_commit, for the newest segment in $WAL that has a commit.
find_last_received() (
  commit='0 -'
  for segment in $(list_segments "$WAL" | LC_ALL=C sort -r); do
    commit=$(find_last_commit end "$WAL/$segment")
    [ "${commit%% *}" = 0 ] || break
  done
  echo "$commit"
)
