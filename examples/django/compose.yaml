# Django with PostgreSQL, and a Celery worker with Redis. Set DOMAIN, PASSWORD, SECRET_KEY and ALLOW_FROM in .env.
# The sample has no login, so its route accepts only ALLOW_FROM, an IP address or a CIDR range.
#
#   curl https://DOMAIN/ -d text=hello   # Add a note. The worker then counts its words.
#   curl https://DOMAIN/                 # List the notes.
x-app: &app
  build: .
  restart: unless-stopped
  depends_on:
    db: {condition: service_healthy}
    redis: {condition: service_started}
  environment:
    DOMAIN: ${DOMAIN:?}
    PGPASSWORD: ${PASSWORD:?}
    SECRET_KEY: ${SECRET_KEY:?}
services:
  web:
    <<: *app
    command: sh -c "python -m django migrate && exec gunicorn --bind :8000 'django.core.wsgi:get_wsgi_application()'"
    x-cloudless:
      ingress: [{host: "${DOMAIN:?}", port: 8000, allowFrom: ["${ALLOW_FROM:?}"]}]
  worker:
    <<: *app
    command: celery --app notes.tasks worker --concurrency 1
  redis:
    image: redis:7
    restart: unless-stopped
    command: redis-server --appendonly yes
    volumes: ["queue:/data"]
  db:
    image: postgres:15
    restart: unless-stopped
    environment:
      POSTGRES_USER: notes
      POSTGRES_PASSWORD: ${PASSWORD:?}
    healthcheck: {test: pg_isready -h 127.0.0.1 -U notes, interval: 10s, start_period: 2m}
    volumes: ["db-data:/var/lib/postgresql/data"]
volumes:
  db-data:
  queue:
