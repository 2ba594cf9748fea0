"""The setup that `test_compose_deploy` shares with other test modules."""

SHOP = """\
services:
  web:
    image: web:${TAG:-1}
    depends_on: {db: {condition: service_started, restart: true}}
    configs: [conf]
    ports: ["18080:80"]
  db:
    image: db
    secrets: [key]
    volumes: ["data:/data"]
volumes: {data: {}, other: {}}
secrets: {key: {environment: KEY}}
configs: {conf: {content: "mode=${MODE:-live}"}}
"""
ENV = "KEY=canary-1\n"
