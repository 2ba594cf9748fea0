# MongoDB as a replica set with one member, which transactions require. Set PASSWORD in .env.
# The project's other services connect to db:27017 with `directConnection=true`.
# After the first `cloudless up`, create the replica set:
#
#   cloudless compose exec db mongosh -u app --eval 'rs.initiate()'
#
# The replica set stores its member's host name, which cloudless keeps. With Docker Compose, also set `hostname`.
services:
  db:
    image: mongo:7
    restart: unless-stopped
    environment:
      MONGO_INITDB_ROOT_USERNAME: app
      MONGO_INITDB_ROOT_PASSWORD: ${PASSWORD:?}
    # A replica set with passwords needs a key file. No other member has to know the key.
    entrypoint:
      - sh
      - -ec
      - |
        head -c 48 /dev/urandom | base64 | install -m 400 -o mongodb /dev/stdin /etc/member.key
        exec docker-entrypoint.sh mongod --replSet rs0 --keyFile /etc/member.key
    # For programs on the nodes. The connection is not encrypted, so use no address outside a private network.
    # ports: ["127.0.0.1:27017:27017"]
    volumes: ["data:/data/db"]
volumes:
  data:
