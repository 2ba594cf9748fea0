"""A team's project: a web application that is built, a worker and PostgreSQL, behind Traefik.

A POST to the application stores an order, and is answered with how many there are and how many the worker has done.
"""

from pathlib import Path

from tests.postgresql import IMAGE

FILES = {
    "compose.yaml": f"""
services:
  traefik:
    image: traefik:v3
    profiles: [edge]
    ports: ["80:80", "443:443"]
    volumes: ["/var/run/docker.sock:/var/run/docker.sock:ro"]
  web:
    build: app
    restart: unless-stopped
    environment: &database {{PGHOST: db, PGUSER: test, PGDATABASE: postgres}}
    depends_on: {{db: {{condition: service_healthy}}}}
    volumes: ["./motd.txt:/motd.txt:ro"]
    deploy: {{replicas: 3}}
    labels:
      - traefik.http.routers.web.rule=Host(`app.test`)
      - traefik.http.routers.web.tls.certresolver=letsencrypt
      - traefik.http.services.web.loadbalancer.server.port=8000
  worker:
    build: app
    restart: unless-stopped
    init: true
    command: [sh, -c, "while :; do psql -qc 'update orders set done = true'; /bin/busybox sleep 1; done"]
    environment: *database
    depends_on: [db]
  db:
    image: {IMAGE}:1
    restart: unless-stopped
    stop_signal: SIGINT
    volumes: ["db_data:/var/lib/postgresql"]
    healthcheck:
      test: psql -h 127.0.0.1 -U test postgres -c 'create table if not exists orders (done boolean default false)'
      interval: 2s
volumes:
  db_data:
""",
    "motd.txt": "open",
    "app/Dockerfile": f"""FROM {IMAGE}:1
COPY order /www/cgi-bin/order
ENTRYPOINT []
STOPSIGNAL SIGKILL
CMD ["/bin/busybox", "httpd", "-f", "-p", "8000", "-h", "/www"]
""",
    "app/order": r"""#!/bin/sh
set -e
read -r motd </motd.txt || true
counts=$(psql -qAt -F, -c 'insert into orders default values' -c 'select count(*), count(*) filter (where done) from orders')
printf 'Content-Type: application/json\r\n\r\n{"workload": "web", "version": 1, "motd": "%s", "counts": [%s]}' "$motd" "$counts"
""",  # noqa: E501
}
ORDER = "/cgi-bin/order"


def lay_out(parent: Path) -> Path:
    folder = parent / "shop"
    for name, text in FILES.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    (folder / "app/order").chmod(0o755)
    return folder
