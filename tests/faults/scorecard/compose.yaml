services:
  web:
    image: ${REGISTRY}/${COMPOSE_PROJECT_NAME}/web:${TAG}
    restart: unless-stopped
    depends_on: {db: {condition: service_healthy}}
    labels:
      - traefik.http.routers.web.rule=Host(`${COMPOSE_PROJECT_NAME}.test`)
      - traefik.http.routers.web.tls.certresolver=letsencrypt
      - traefik.http.services.web.loadbalancer.server.port=${ROUTED_PORT}
  worker:
    image: ${REGISTRY}/${COMPOSE_PROJECT_NAME}/worker:${TAG}
    restart: unless-stopped
    depends_on: {db: {condition: service_healthy}}
  db:
    image: ${REGISTRY}/postgres:1
    restart: unless-stopped
    stop_signal: SIGINT
    volumes: ["db_data:/var/lib/postgresql"]
    healthcheck:
      test: >-
        psql -h 127.0.0.1 -U test postgres
        -c 'create table if not exists orders (number int, shipped boolean default false)'
      interval: 3s
      start_period: 60s
volumes:
  db_data:
