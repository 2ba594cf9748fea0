#!/bin/bash
set -e
if [ ! -e index.php ]; then
  cp -r /usr/src/wordpress/. .
  chown -R www-data:www-data .
fi
# shellcheck source=/dev/null
. /etc/apache2/envvars
rm -f "$APACHE_PID_FILE"
exec "$@"
