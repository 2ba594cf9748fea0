# A cluster with one coordinator and three agents. See compose/README.md for how to use, maintain and remove
# the cluster.
#
#   scripts/image
#   docker compose -f compose/docker-compose.yml up -d
#   docker compose -f compose/docker-compose.yml exec coordinator-1 cloudless cluster status
name: cloudless

services:
  founding:
    extends: {file: services.yml, service: founding}

  coordinator-1:
    extends: {file: services.yml, service: coordinator}
    hostname: coordinator-1
    depends_on:
      founding: {condition: service_completed_successfully}
    environment:
      CLOUDLESS_NODE_ID: coordinator-1
      CLOUDLESS_BOOTSTRAP: "true"
      CLOUDLESS_ADVERTISE_ADDR: &coordinators "${NET:-172.28}.0.10:8080"
      CLOUDLESS_RAFT_ADDR: ${NET:-172.28}.0.10:3000
    ports:
      - ${PUBLISH:-127.0.0.1}:8080:8080
      - ${PUBLISH:-127.0.0.1}:8081:8081
      - ${PUBLISH:-127.0.0.1}:9090:9090
      - ${PUBLISH:-127.0.0.1}:8070:8070
      - 127.0.0.1:3010:3000
    volumes: ["coordinator-1:/var/lib/cloudless"]
    networks:
      cloudless: {ipv4_address: "${NET:-172.28}.0.10"}

  enrol:
    extends: {file: services.yml, service: enrol}
    depends_on:
      coordinator-1: {condition: service_healthy}
    environment:
      AGENTS: agent-1 agent-2 agent-3
      COORDINATORS: *coordinators
      ENROL_AT: ${NET:-172.28}.0.10:8070
    networks: [cloudless]

  agent-1:
    extends: {file: services.yml, service: agent-1}
    depends_on: &enrolled
      enrol: {condition: service_completed_successfully}
    environment:
      CLOUDLESS_COORDINATOR_ADDR: *coordinators

  agent-2:
    extends: {file: services.yml, service: agent-2}
    depends_on: *enrolled
    environment:
      CLOUDLESS_COORDINATOR_ADDR: *coordinators

  agent-3:
    extends: {file: services.yml, service: agent-3}
    depends_on: *enrolled
    environment:
      CLOUDLESS_COORDINATOR_ADDR: *coordinators

volumes:
  founding:
  admin:
  enrolment:
  monitor-enrolment:
  coordinator-1:
  agent-1:
  agent-2:
  agent-3:

networks:
  cloudless:
    ipam:
      config: [{subnet: "${NET:-172.28}.0.0/16"}]
