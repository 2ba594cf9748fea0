# MongoDB as a replica set with one member, which transactions require. Set PASSWORD in .env.
# Port 27017 is not encrypted, so allow it only from a private network. Connect with `directConnection=true`.
# After the first `cloudless up`, create the replica set:
#
#   cloudless compose exec db mongosh -u app --eval 'rs.initiate()'
#
# The replica set stores its member's host name, which cloudless keeps. With Docker Compose, also set `hostname`.
x-cloudless: {confirmRisks: true}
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
    ports: ["27017:27017"]
    volumes: ["data:/data/db"]
volumes:
  data:
