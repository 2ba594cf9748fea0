# What a program observes across a crash, `compose restart`, and `compose stop` and `start`.

- name: crash
  compose:
    services:
      crashing:
        command:
          - sh
          - -c
          - |
            hostname >>/tmp/names
            [ $$(wc -l </tmp/names) -lt 3 ] || exec serve
            rm -f /bin/yes
            touch /scratch/file /dev/shm/file
            exit 1
        restart: always
        tmpfs: [/scratch]
        ports: ["80"]
  probes:
    - {service: crashing, run: "wc -l </tmp/names; sort -u /tmp/names | wc -l", expect: "3\n1"}
    - {service: crashing, run: "test -e /bin/yes || echo deleted", expect: deleted}
    - {service: crashing, run: "find /scratch /dev/shm -type f | wc -l", expect: "0"}
    - {service: crashing, run: "reach $(hostname); reach crashing", expect: "crashing\ncrashing"}

- name: commands
  compose:
    services:
      stateless: {command: [sh, -c, "hostname >>/tmp/names; exec serve"], stop_grace_period: 1s}
      stateful:
        command: [sh, -c, "hostname >>/state/names; exec serve"]
        stop_grace_period: 1s
        volumes: ["names:/state"]
      client: {volumes: ["names:/state:ro"]}
    volumes: {names: }
  probes:
    - {at: host, run: "compose restart stateless stateful >/dev/null 2>&1 && echo done", expect: done}
    - {service: stateless, run: "wc -l </tmp/names", expect: "2"}
    - {service: stateful, run: "wc -l </state/names", expect: "2"}
    - {at: host, run: "(compose stop stateless stateful && compose start stateless stateful) >/dev/null 2>&1 && echo done", expect: done}
    - {service: stateless, run: "wc -l </tmp/names; sort -u /tmp/names | wc -l", expect: "3\n1"}
    - {service: stateful, run: "wc -l </state/names; sort -u /state/names | wc -l", expect: "3\n1"}
    - {service: client, run: "reach $(head -n 1 /state/names)", expect: stateful}
