# The Matrix server Synapse with PostgreSQL. Set DOMAIN and PASSWORD in .env, and generate the configuration:
#
#   cloudless compose run --rm --no-deps synapse generate
#
# In files/homeserver.yaml, replace the `database` section with this line. The password comes from PGPASSWORD.
#
#   database: {name: psycopg2, args: {host: db, user: synapse, dbname: synapse}}
#
# Then run `cloudless up`, and create your account:
#
#   cloudless compose exec synapse register_new_matrix_user -c /data/homeserver.yaml
services:
  synapse:
    image: matrixdotorg/synapse:latest
    restart: unless-stopped
    depends_on: {db: {condition: service_healthy}}
    environment:
      SYNAPSE_SERVER_NAME: ${DOMAIN:?}
      SYNAPSE_REPORT_STATS: "no"
      PGPASSWORD: ${PASSWORD:?}
    volumes: ["./files:/data"]
    x-cloudless:
      ingress: [{host: "${DOMAIN:?}", port: 8008}]
  db:
    image: postgres:15
    restart: unless-stopped
    environment:
      POSTGRES_USER: synapse
      POSTGRES_PASSWORD: ${PASSWORD:?}
      POSTGRES_INITDB_ARGS: --encoding=UTF8 --locale=C
    healthcheck: {test: pg_isready -h 127.0.0.1 -U synapse, interval: 10s, start_period: 2m}
    volumes: ["db-data:/var/lib/postgresql/data"]
volumes:
  db-data:
