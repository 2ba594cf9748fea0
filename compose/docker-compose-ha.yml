# A highly available cluster with three coordinators and three agents. Add `--profile monitoring` to also start
# Prometheus, Alertmanager, Grafana, Jaeger and Loki. See compose/README.md for how to use, maintain and
# remove the cluster. scripts/test-ha-cluster.sh tests this file.
#
#   scripts/image
#   docker compose -f compose/docker-compose-ha.yml up -d
#   docker compose -f compose/docker-compose-ha.yml exec coordinator-1 cloudless cluster status
#
#                 address  ports on the host
#   coordinator-1  .0.10   gRPC 8080  HTTP 8081  metrics 9090  enrollment 8070  etcd peers 3010 (loopback only)
#   coordinator-2  .0.11        8082       8083          9091             8071             3011
#   coordinator-3  .0.12        8084       8085          9092             8072             3012
#   agent-1, -2, -3        .0.21, .22, .23
#   prometheus .0.30  9093   grafana .0.31  3001   jaeger .0.32  16686 (4318 for spans)   loki .0.33  3100
#   alertmanager .0.34  9094
name: cloudless-ha

x-seeds:
  coordinators: &coordinators "${NET:-172.28}.0.10:8080,${NET:-172.28}.0.11:8080,${NET:-172.28}.0.12:8080"
  enrol-at: &enrol-at "${NET:-172.28}.0.10:8070,${NET:-172.28}.0.11:8070,${NET:-172.28}.0.12:8070"

x-logging: &logging
  driver: json-file
  options: {max-size: 10m, max-file: "3"}

services:
  founding:
    extends: {file: services.yml, service: founding}

  coordinator-1:
    extends: {file: services.yml, service: coordinator}
    hostname: coordinator-1
    depends_on: &founding
      founding: {condition: service_completed_successfully}
    environment:
      CLOUDLESS_NODE_ID: coordinator-1
      # This file exists only after `docker compose run enrol coordinator-1`, which lets a coordinator rejoin after it
      # has lost its volume.
      CLOUDLESS_JOIN_TOKEN_FILE: /tokens/coordinator-1
      # These two settings are identical on all three coordinators. The coordinators bootstrap the cluster only after
      # all of them have contacted each other, so they can never create two clusters.
      CLOUDLESS_BOOTSTRAP_EXPECT: "3"
      CLOUDLESS_RAFT_JOIN_ADDR: *coordinators
      CLOUDLESS_ADVERTISE_ADDR: ${NET:-172.28}.0.10:8080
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

  coordinator-2:
    extends: {file: services.yml, service: coordinator}
    hostname: coordinator-2
    depends_on: *founding
    environment:
      CLOUDLESS_NODE_ID: coordinator-2
      CLOUDLESS_JOIN_TOKEN_FILE: /tokens/coordinator-2
      CLOUDLESS_BOOTSTRAP_EXPECT: "3"
      CLOUDLESS_RAFT_JOIN_ADDR: *coordinators
      CLOUDLESS_ADVERTISE_ADDR: ${NET:-172.28}.0.11:8080
      CLOUDLESS_RAFT_ADDR: ${NET:-172.28}.0.11:3000
    ports:
      - ${PUBLISH:-127.0.0.1}:8082:8080
      - ${PUBLISH:-127.0.0.1}:8083:8081
      - ${PUBLISH:-127.0.0.1}:9091:9090
      - ${PUBLISH:-127.0.0.1}:8071:8070
      - 127.0.0.1:3011:3000
    volumes: ["coordinator-2:/var/lib/cloudless"]
    networks:
      cloudless: {ipv4_address: "${NET:-172.28}.0.11"}

  coordinator-3:
    extends: {file: services.yml, service: coordinator}
    hostname: coordinator-3
    depends_on: *founding
    environment:
      CLOUDLESS_NODE_ID: coordinator-3
      CLOUDLESS_JOIN_TOKEN_FILE: /tokens/coordinator-3
      CLOUDLESS_BOOTSTRAP_EXPECT: "3"
      CLOUDLESS_RAFT_JOIN_ADDR: *coordinators
      CLOUDLESS_ADVERTISE_ADDR: ${NET:-172.28}.0.12:8080
      CLOUDLESS_RAFT_ADDR: ${NET:-172.28}.0.12:3000
    ports:
      - ${PUBLISH:-127.0.0.1}:8084:8080
      - ${PUBLISH:-127.0.0.1}:8085:8081
      - ${PUBLISH:-127.0.0.1}:9092:9090
      - ${PUBLISH:-127.0.0.1}:8072:8070
      - 127.0.0.1:3012:3000
    volumes: ["coordinator-3:/var/lib/cloudless"]
    networks:
      cloudless: {ipv4_address: "${NET:-172.28}.0.12"}

  enrol:
    extends: {file: services.yml, service: enrol}
    depends_on:
      coordinator-1: {condition: service_healthy}
      coordinator-2: {condition: service_healthy}
      coordinator-3: {condition: service_healthy}
    environment:
      AGENTS: agent-1 agent-2 agent-3
      COORDINATORS: *coordinators
      ENROL_AT: *enrol-at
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

  # Maintain the viewer identity whose certificate Prometheus presents. The service runs as the same user as Prometheus,
  # because private keys are readable only by their owner.
  monitor:
    profiles: [monitoring]
    image: ${IMAGE:-cloudless:local}
    pull_policy: never
    entrypoint: ["tini", "--", "cloudless-monitor"]
    user: "65534:65534"
    depends_on: *enrolled
    environment:
      COORDINATORS: *coordinators
      ENROL_AT: *enrol-at
    restart: unless-stopped
    stop_grace_period: 5s
    read_only: true
    tmpfs: ["/tmp:size=16m,mode=1777"]
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    healthcheck:
      test: ["CMD", "test", "-s", "/monitor/contexts/monitor/identity.pem"]
      interval: 5s
      timeout: 5s
      start_period: 60s
    mem_limit: 256m
    pids_limit: 64
    logging: *logging
    volumes:
      - monitor-enrolment:/monitor-token:ro
      - monitor:/monitor
    networks: [cloudless]

  prometheus:
    profiles: [monitoring]
    image: ${PROMETHEUS_IMAGE:-prom/prometheus:v3.5.0}
    user: "65534:65534"
    depends_on:
      monitor: {condition: service_healthy}
    command:
      - --config.file=/etc/prometheus/prometheus.yml
      - --storage.tsdb.path=/prometheus
      - --storage.tsdb.retention.time=15d
      - --storage.tsdb.retention.size=4GB
      - --web.listen-address=0.0.0.0:9090
      - --web.external-url=http://localhost:9093
    restart: unless-stopped
    healthcheck:
      test: ["CMD", "promtool", "check", "ready", "--url=http://127.0.0.1:9090"]
      interval: 5s
      timeout: 5s
      start_period: 60s
    mem_limit: 1g
    pids_limit: 512
    logging: *logging
    ports: ["${PUBLISH:-127.0.0.1}:9093:9090"]
    volumes:
      - type: bind
        source: ./prometheus
        target: /etc/prometheus
        read_only: true
        bind: {create_host_path: false}
      - monitor:/etc/cloudless:ro
      - prometheus:/prometheus
    networks:
      cloudless: {ipv4_address: "${NET:-172.28}.0.30"}

  alertmanager:
    profiles: [monitoring]
    image: ${ALERTMANAGER_IMAGE:-prom/alertmanager:v0.28.1}
    user: "65534:65534"
    command:
      - --config.file=/etc/alertmanager/alertmanager.yml
      - --storage.path=/alertmanager
      - --cluster.listen-address=
      - --web.external-url=http://localhost:9094
    restart: unless-stopped
    healthcheck:
      test: ["CMD", "amtool", "--alertmanager.url=http://127.0.0.1:9093", "config", "show"]
      interval: 5s
      timeout: 5s
      start_period: 60s
    mem_limit: 256m
    pids_limit: 256
    logging: *logging
    ports: ["${PUBLISH:-127.0.0.1}:9094:9093"]
    volumes:
      - type: bind
        source: ./alertmanager
        target: /etc/alertmanager
        read_only: true
        bind: {create_host_path: false}
      - alertmanager:/alertmanager
    networks:
      cloudless: {ipv4_address: "${NET:-172.28}.0.34"}

  grafana:
    profiles: [monitoring]
    image: ${GRAFANA_IMAGE:-grafana/grafana:12.4.0}
    depends_on:
      prometheus: {condition: service_healthy}
    environment:
      # The default login is meant only for trying out Grafana locally. By default, the port is published only on
      # loopback.
      GF_SECURITY_ADMIN_USER: ${GRAFANA_USER:-admin}
      GF_SECURITY_ADMIN_PASSWORD: ${GRAFANA_PASSWORD:-admin}
      GF_SERVER_ROOT_URL: http://localhost:3001
      GF_USERS_ALLOW_SIGN_UP: "false"
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_ANALYTICS_CHECK_FOR_UPDATES: "false"
    restart: unless-stopped
    healthcheck:
      test: ["CMD", "wget", "-q", "-O", "/dev/null", "http://127.0.0.1:3000/api/health"]
      interval: 5s
      timeout: 5s
      start_period: 90s
    mem_limit: 512m
    pids_limit: 512
    logging: *logging
    ports: ["${PUBLISH:-127.0.0.1}:3001:3000"]
    volumes:
      - type: bind
        source: ./grafana/provisioning
        target: /etc/grafana/provisioning
        read_only: true
        bind: {create_host_path: false}
      - type: bind
        source: ./grafana/dashboards
        target: /var/lib/grafana/dashboards
        read_only: true
        bind: {create_host_path: false}
      - grafana:/var/lib/grafana
    networks:
      cloudless: {ipv4_address: "${NET:-172.28}.0.31"}

  # Jaeger runs as a single process and stores traces in memory, so use it to inspect individual requests and not for
  # long-term storage. It accepts OTLP over HTTP on port 4318 and over gRPC on port 4317.
  jaeger:
    profiles: [monitoring]
    image: ${JAEGER_IMAGE:-jaegertracing/jaeger:2.17.0}
    environment:
      JAEGER_LISTEN_HOST: 0.0.0.0
    restart: unless-stopped
    healthcheck:
      test: ["CMD", "wget", "-q", "-O", "/dev/null", "http://127.0.0.1:13133/status"]
      interval: 5s
      timeout: 5s
      start_period: 60s
    mem_limit: 512m
    pids_limit: 512
    logging: *logging
    ports:
      - ${PUBLISH:-127.0.0.1}:16686:16686
      - ${PUBLISH:-127.0.0.1}:4318:4318
    networks:
      cloudless: {ipv4_address: "${NET:-172.28}.0.32"}

  loki:
    profiles: [monitoring]
    # The images of Loki 3.6 and later contain no program that can run a health check.
    image: ${LOKI_IMAGE:-grafana/loki:3.5.8}
    command: ["-config.file=/etc/loki/loki.yml"]
    restart: unless-stopped
    healthcheck:
      test: ["CMD", "wget", "-q", "-O", "/dev/null", "http://127.0.0.1:3100/ready"]
      interval: 5s
      timeout: 5s
      start_period: 90s
    mem_limit: 512m
    pids_limit: 512
    logging: *logging
    ports: ["${PUBLISH:-127.0.0.1}:3100:3100"]
    volumes:
      - type: bind
        source: ./loki
        target: /etc/loki
        read_only: true
        bind: {create_host_path: false}
      - loki:/loki
    networks:
      cloudless: {ipv4_address: "${NET:-172.28}.0.33"}

  # Alloy sends container logs from the Docker engine to Loki.
  alloy:
    profiles: [monitoring]
    image: ${ALLOY_IMAGE:-grafana/alloy:v1.16.0}
    command:
      - run
      - --server.http.listen-addr=0.0.0.0:12345
      - --storage.path=/var/lib/alloy/data
      - --disable-reporting
      - /etc/alloy/config.alloy
    depends_on:
      loki: {condition: service_healthy}
    restart: unless-stopped
    healthcheck:
      test:
        - CMD
        - bash
        - -c
        - exec 3<>/dev/tcp/127.0.0.1/12345 && printf 'GET /-/ready HTTP/1.0\r\n\r\n' >&3 && grep -q ' 200 ' <&3
      interval: 10s
      timeout: 5s
      start_period: 60s
    mem_limit: 512m
    pids_limit: 512
    logging: *logging
    volumes:
      - type: bind
        source: ./alloy
        target: /etc/alloy
        read_only: true
        bind: {create_host_path: false}
      - type: bind
        source: ${DOCKER_SOCK:-/var/run/docker.sock}
        target: /var/run/docker.sock
        read_only: true
        bind: {create_host_path: false}
      - alloy:/var/lib/alloy/data
    networks: [cloudless]

volumes:
  founding:
  admin:
  enrolment:
  monitor-enrolment:
  coordinator-1:
  coordinator-2:
  coordinator-3:
  agent-1:
  agent-2:
  agent-3:
  monitor:
  prometheus:
  alertmanager:
  grafana:
  loki:
  alloy:

networks:
  cloudless:
    ipam:
      config: [{subnet: "${NET:-172.28}.0.0/16"}]
