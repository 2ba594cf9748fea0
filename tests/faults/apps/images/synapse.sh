#!/bin/bash
set -e
server=(gosu 991:991 python -m synapse.app.homeserver --config-path /data/homeserver.yaml)
[ "$1" = generate ] || exec "${server[@]}"
cd /data
printf 'version: 1\nhandlers: {console: {class: logging.StreamHandler}}\nroot: {level: WARNING, handlers: [console]}\n' \
  >"$SYNAPSE_SERVER_NAME.log.config"
chown -R 991:991 .
exec "${server[@]}" --generate-config --server-name "$SYNAPSE_SERVER_NAME" --report-stats "$SYNAPSE_REPORT_STATS" \
  --data-directory /data --open-private-ports
