# Service definitions shared by docker-compose.yml and docker-compose-ha.yml. Do not start this file directly.
#
#   variable       default                description
#   IMAGE          cloudless:local        the image to run, built by scripts/image
#   PUBLISH        127.0.0.1              the host address on which ports are published
#   NET            172.28                 the first two octets of the container addresses
#   DOCKER_SOCK    /var/run/docker.sock   the socket of the Docker engine that agents use to run containers
#   LOG_LEVEL      INFO                   the log level of coordinators and agents
#   OTLP_ENDPOINT  none                   the trace collector; use http://jaeger:4318 with the monitoring profile
#   PROFILE        default                the etcd timing profile: lan, default, wan or slow-disk

services:
  founding:
    image: ${IMAGE:-cloudless:local}
    pull_policy: never
    entrypoint: ["tini", "--", "cloudless-found"]
    restart: "no"
    network_mode: none
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    healthcheck: {disable: true}
    mem_limit: 256m
    pids_limit: 64
    logging: &logging
      driver: json-file
      options: {max-size: 10m, max-file: "3"}
    volumes:
      - founding:/founding

  coordinator:
    image: ${IMAGE:-cloudless:local}
    pull_policy: never
    command: ["coordinator", "run"]
    environment:
      CLOUDLESS_BIND_ADDR: 0.0.0.0:8080
      CLOUDLESS_HTTP_ADDR: 0.0.0.0:8081
      CLOUDLESS_METRICS_ADDR: 0.0.0.0:9090
      CLOUDLESS_ENROL_ADDR: 0.0.0.0:8070
      CLOUDLESS_RAFT_BIND_ADDR: 0.0.0.0:3000
      CLOUDLESS_FOUNDING_FILE: /founding/cloudless.founding
      CLOUDLESS_DATA_DIR: /var/lib/cloudless
      CLOUDLESS_LOG_LEVEL: ${LOG_LEVEL:-INFO}
      CLOUDLESS_OTLP_ENDPOINT: ${OTLP_ENDPOINT:-}
      CLOUDLESS_PROFILE: ${PROFILE:-default}
      # `docker compose exec coordinator-1 cloudless …` uses the admin context that the enrol service has created.
      CLOUDLESS_CONFIG: /admin
    restart: unless-stopped
    stop_grace_period: 20s
    read_only: true
    # restic needs temporary space while it prunes backups.
    tmpfs: ["/tmp:size=256m,mode=1777"]
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    healthcheck: &probe
      test: ["CMD", "cloudless-probe"]
      interval: 5s
      timeout: 5s
      retries: 3
      start_period: 90s
    # etcd alone can use half of this limit after one minute of writes at the maximum rate.
    mem_limit: 1g
    # Without capabilities, the coordinator cannot raise its own CPU priority as it normally does. Give it four times
    # the CPU share of an agent instead.
    cpu_shares: 4096
    pids_limit: 512
    logging: *logging
    volumes:
      - founding:/founding:ro
      - enrolment:/tokens:ro
      - admin:/admin

  enrol:
    image: ${IMAGE:-cloudless:local}
    pull_policy: never
    entrypoint: ["tini", "--", "cloudless-enrol"]
    command: []
    restart: "no"
    read_only: true
    tmpfs: ["/tmp:size=16m,mode=1777"]
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    healthcheck: {disable: true}
    mem_limit: 256m
    pids_limit: 64
    logging: *logging
    volumes:
      - founding:/founding
      - admin:/admin
      - enrolment:/tokens
      - monitor-enrolment:/monitor-token
      - coordinator-1:/coordinator:ro

  # The agent runs as root so that it can start tasks as the users that they specify. Access to the Docker socket is
  # equivalent to root access anyway.
  agent:
    image: ${IMAGE:-cloudless:local}
    pull_policy: never
    command: ["agent", "run"]
    user: "0:0"
    environment:
      CLOUDLESS_AGENT_ADDR: 0.0.0.0:8090
      CLOUDLESS_METRICS_ADDR: 0.0.0.0:9092
      CLOUDLESS_REGION: local
      CLOUDLESS_DATA_DIR: /var/lib/cloudless-agent
      CLOUDLESS_LOG_LEVEL: ${LOG_LEVEL:-INFO}
      CLOUDLESS_OTLP_ENDPOINT: ${OTLP_ENDPOINT:-}
      # Process tasks always stop with the agent's container. Without this setting, `docker compose down` would leave
      # task containers running on the Docker engine.
      CLOUDLESS_STOP_TASKS_ON_EXIT: "true"
    restart: unless-stopped
    stop_grace_period: 30s
    security_opt: ["no-new-privileges:true"]
    healthcheck: *probe
    pids_limit: 4096
    logging: *logging
    volumes:
      - enrolment:/tokens:ro
      - type: bind
        source: ${DOCKER_SOCK:-/var/run/docker.sock}
        target: /var/run/docker.sock
        bind: {create_host_path: false}
      # Secrets for container tasks. The Docker engine resolves their paths on the host.
      - type: bind
        source: /run/cloudless
        target: /run/cloudless
        bind: {create_host_path: true}

  # The resources of each agent. Process tasks run inside the agent's container, so the memory limit is the node's
  # capacity plus a small allowance for the agent itself.
  agent-1:
    extends: agent
    hostname: agent-1
    environment:
      CLOUDLESS_NODE_ID: agent-1
      CLOUDLESS_NODE_NAME: agent-1
      CLOUDLESS_ADVERTISE_ADDR: ${NET:-172.28}.0.21:8090
      CLOUDLESS_JOIN_TOKEN_FILE: /tokens/agent-1
      CLOUDLESS_ZONE: zone-a
      CLOUDLESS_CPU_CORES: "2"
      CLOUDLESS_MEMORY_MB: "2048"
      CLOUDLESS_STORAGE_GB: "10"
      CLOUDLESS_BANDWIDTH_MBPS: "100"
    mem_limit: 2304m
    volumes: ["agent-1:/var/lib/cloudless-agent"]
    networks:
      cloudless: {ipv4_address: "${NET:-172.28}.0.21"}

  agent-2:
    extends: agent
    hostname: agent-2
    environment:
      CLOUDLESS_NODE_ID: agent-2
      CLOUDLESS_NODE_NAME: agent-2
      CLOUDLESS_ADVERTISE_ADDR: ${NET:-172.28}.0.22:8090
      CLOUDLESS_JOIN_TOKEN_FILE: /tokens/agent-2
      CLOUDLESS_ZONE: zone-b
      CLOUDLESS_CPU_CORES: "4"
      CLOUDLESS_MEMORY_MB: "4096"
      CLOUDLESS_STORAGE_GB: "20"
      CLOUDLESS_BANDWIDTH_MBPS: "200"
    mem_limit: 4352m
    volumes: ["agent-2:/var/lib/cloudless-agent"]
    networks:
      cloudless: {ipv4_address: "${NET:-172.28}.0.22"}

  agent-3:
    extends: agent
    hostname: agent-3
    environment:
      CLOUDLESS_NODE_ID: agent-3
      CLOUDLESS_NODE_NAME: agent-3
      CLOUDLESS_NODE_TYPE: edge
      CLOUDLESS_ADVERTISE_ADDR: ${NET:-172.28}.0.23:8090
      CLOUDLESS_JOIN_TOKEN_FILE: /tokens/agent-3
      CLOUDLESS_ZONE: zone-a
      CLOUDLESS_CPU_CORES: "1"
      CLOUDLESS_MEMORY_MB: "1024"
      CLOUDLESS_STORAGE_GB: "5"
      CLOUDLESS_BANDWIDTH_MBPS: "50"
    mem_limit: 1280m
    volumes: ["agent-3:/var/lib/cloudless-agent"]
    networks:
      cloudless: {ipv4_address: "${NET:-172.28}.0.23"}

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
