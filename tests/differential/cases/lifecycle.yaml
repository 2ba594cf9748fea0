# Start order, restarts, replicas and signals.

- name: start-order
  compose:
    services:
      # The dependencies wait until the application has started, which a correct start order prevents. They therefore
      # give up after POLLS_MAX polls. The control has no such limit, so its application starts first under any load.
      migration:
        command: [sh, -c, 'until [ -e /state/.started ] || [ $$((polls += 1)) = "$$POLLS_MAX" ]; do sleep 1; done; touch /state/migrated']
        environment: {POLLS_MAX: "15"}
        volumes: ["order:/state"]
      database:
        command: [sh, -c, 'until [ -e /state/.started ] || [ $$((polls += 1)) = "$$POLLS_MAX" ]; do sleep 1; done; touch /state/healthy; exec serve']
        environment: {POLLS_MAX: "15"}
        healthcheck: {test: test -e /state/healthy, interval: 1s, retries: 100}
        volumes: ["order:/state"]
      application:
        command: [sh, -c, "ls /state >/tmp/at-start; touch /state/.started; echo start >>/tmp/starts; exec serve"]
        depends_on:
          migration: {condition: service_completed_successfully}
          database: {condition: service_healthy, restart: true}
        volumes: ["order:/state"]
    volumes: {order: }
  control_omits: [depends_on, environment]
  probes:
    - {keys: [depends_on.condition], service: application, run: cat /tmp/at-start, expect: "healthy\nmigrated"}
    - {at: host, run: "compose restart database >/dev/null 2>&1 && echo done", expect: done}
    - {keys: [depends_on.restart], service: application, run: wc -l </tmp/starts, expect: "2"}

- name: restart
  compose:
    services:
      always:
        command: [sh, -c, "echo start >>/tmp/starts; [ $$(wc -l </tmp/starts) -lt 2 ] || exec serve"]
        restart: unless-stopped
      on-failure:
        command: [sh, -c, "echo start >>/tmp/starts; [ $$(wc -l </tmp/starts) -lt 2 ] && exit 1; exec serve"]
        deploy: {restart_policy: {condition: on-failure}}
  control_omits: [restart, deploy]
  probes:
    - {keys: [restart], service: always, run: wc -l </tmp/starts, expect: "2"}
    - {keys: [deploy.restart_policy.condition], service: on-failure, run: wc -l </tmp/starts, expect: "2"}

- name: replicas
  compose:
    services:
      scaled: {scale: 2}
      replicated: {deploy: {replicas: 2}}
  probes:
    - {keys: [scale], at: host, run: compose ps --quiet scaled | wc -l, expect: "2"}
    - {keys: [deploy.replicas], at: host, run: compose ps --quiet replicated | wc -l, expect: "2"}

- name: signals
  compose:
    services:
      signaled:
        command: [sh, -c, "trap 'echo USR1 >>/state/log; exit' USR1; trap 'echo TERM >>/state/log; exit' TERM; touch /state/ready; sleep 86400 & wait"]
        stop_signal: SIGUSR1
        volumes: ["signals:/state"]
      impatient:
        command: [sh, -c, "trap 'sleep 8; echo finished >>/state/log; exit' TERM; touch /state/trapped; sleep 86400 & wait"]
        stop_grace_period: 1s
        volumes: ["signals:/state"]
      witness: {volumes: ["signals:/state"]}
    volumes: {signals: }
  probes:
    - {service: witness, run: ls /state, expect: "ready\ntrapped"}
    - {at: host, run: "compose stop signaled impatient >/dev/null 2>&1 && echo done", expect: done}
    - {keys: [stop_signal, stop_grace_period], service: witness, run: cat /state/log, expect: USR1}
