#!/bin/bash
set -e
chown -R mongodb /data/db /data/configdb
if [ ! -e /data/db/WiredTiger ]; then
  gosu mongodb mongod --fork --logpath /tmp/setup.log
  python - "$MONGO_INITDB_ROOT_USERNAME" "$MONGO_INITDB_ROOT_PASSWORD" <<'END'
import sys, pymongo
pymongo.MongoClient().admin.command("createUser", sys.argv[1], pwd=sys.argv[2], roles=["root"])
END
  gosu mongodb mongod --shutdown
fi
exec gosu mongodb "$@" --auth --bind_ip_all
