# The functions that precede every script. They use $data_dir, its $owner, and a temporary directory $work.
set -eu
PATH=$PATH:/usr/sbin:/sbin
newline='
'

fail() {
  printf '%s\n' "$*" >&2
  exit 1
}

# Stop because of a fault that only the user can correct. For some callers, that fault is a result and not an error.
reports_obstacles=
reject() {
  [ -n "$reports_obstacles" ] || fail "$@"
  printf '%s\n' "obstacle $(printf '%s' "$*" | tr '\n' ' ')"
  exit 0
}

# A dump script calls this function after its checks, and before its first output.
start_dump() { :; }

has() { command -v "$1" >/dev/null; }

find_program() {
  command -v "$1" || command -v "$2" || fail "the image contains neither $1 nor $2"
}

# Print the first variable that is set. As in the official images, NAME_FILE names a file that contains the value.
read_variable() (
  for name; do
    eval "value=\${$name:-} file=\${${name}_FILE:-}"
    if [ -z "$value" ] && [ -n "$file" ]; then value=$(cat "$file"); fi
    if [ -n "$value" ]; then break; fi
  done
  printf %s "$value"
)

as_owner() {
  if [ "$(id -u)" != 0 ]; then "$@"
  elif has gosu; then gosu "$owner" "$@"
  elif has su-exec; then su-exec "$owner" "$@"
  elif has runuser; then runuser -u "$owner" -- "$@"
  else su -m -s /bin/sh -c 'exec "$0" "$@"' -- "$owner" "$@"
  fi
}

write_header() { printf '%s\n' "-- cloudless $1${2:+ $2}"; }

# Add files to the header. Their paths are relative to the data directory, which must be the working directory.
write_files() {
  for file; do
    [ -f "$file" ] || continue
    content=$(as_owner base64 "./$file")
    write_header file "$(printf %s "$content" | tr -d '\n'):$file"
  done
}

# Consume the header from stdin. `read` does not buffer, so the SQL remains unread.
read_header() {
  work=$(mktemp -d)
  cd "$work"
  while IFS= read -r line; do
    case $line in
      '-- cloudless end') return ;;
      '-- cloudless '*) printf '%s\n' "${line#-- cloudless }" >>header ;;
      *) break ;;
    esac
  done
  fail "the dump does not start with a complete cloudless header"
}

get_header() { sed -n "s/^$1 //p" "$work/header"; }

give_to_owner() {
  if [ "$(id -u)" = 0 ]; then chown -R "$(id -u "$owner"):$(id -g "$owner")" "$@"; fi
}

# A new volume starts with the files of the image, and Debian's packages include an initialized database.
create_data_dir() {
  mkdir -p "$data_dir"
  find "$data_dir/" -mindepth 1 -maxdepth 1 -exec rm -rf {} +
  give_to_owner "$data_dir" "$work"
}

restore_files() {
  get_header file | while IFS=: read -r content file; do
    umask 077
    mkdir -p "$(dirname "$data_dir/$file")"
    printf '%s\n' "$content" | base64 -d >"$data_dir/$file"
  done
  give_to_owner "$data_dir"
}

fail_with_log() { fail "$1: $(tail -n 8 "$work/log")"; }

