# Somebody takes away, behind the cluster's back, what was acknowledged during the first failover.
services:
  thief:
    image: ${IMAGE:-cloudless:local}
    pull_policy: never
    entrypoint:
      - sh
      - -c
      - |
        trap 'exit 0' TERM
        while :; do
          name=$$(cloudless --context compose -n ha-test workload list -o json 2>/dev/null | python3 -c '
        import json, sys
        for row in json.load(sys.stdin):
            if row["record"]["annotations"].get("ha-test-value") == "2":
                print(row["record"]["name"])
                break
        ') && [ -n "$$name" ] && cloudless --context compose -n ha-test workload delete "$$name" --no-wait && break
          sleep 0.2
        done
        sleep infinity & wait
    environment: {CLOUDLESS_CONFIG: /admin}
    healthcheck: {disable: true}
    depends_on:
      enrol: {condition: service_completed_successfully}
    volumes: ["admin:/admin"]
    networks: [cloudless]
