#!/bin/sh
# List the records, after adding the one in the query string.
status="200 OK"
records=$(psql -qAt -v ON_ERROR_STOP=1 -v record="$QUERY_STRING" <<'SQL'
SET client_min_messages = warning;
CREATE TABLE IF NOT EXISTS records (name text);
INSERT INTO records SELECT :'record' WHERE :'record' <> '';
SELECT name FROM records;
SQL
) || status="500 Error"
printf 'Status: %s\r\nContent-Type: text/plain\r\n\r\n%s\n' "$status" "$records"
