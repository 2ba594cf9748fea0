# Valid specs that together set most manifest fields, including the short forms and aliases.
- {command: [a], args: [b], env: {B: "1", A: 2}, workingDir: /srv, logSize: 50Mi, stopSignal: SIGINT, executor: process}
- {image: i, imagePullPolicy: NEVER, command: [""], env: {a.b: c}, stopSignal: 30, init: true, killMode: CONTROL_GROUP}
- {command: [a], mode: PER_NODE, priority: -3, reconcile: BEST, stopGrace: 9, stopAfter: 1m, lostAfter: 9s}
- {command: [a], replicas: 7, restartPolicy: {policy: ON_FAILURE, maxRetries: 9, backoff: 9}}
- {command: [a], restartPolicy: "no", after: [db, {workload: migrate, condition: COMPLETED}]}
- command: [a]
  resources:
    requests: {cpu: 1m, memory: 2Mi, storage: 3Mi, bandwidth: 4, gpu: 5}
    limits: {cpu: 10m, memory: 20Mi, pids: 30}
- command: [a]
  ports: [{name: p, hostPort: 80, port: 81}, {name: dns, protocol: udp, publish: 53, publishAddress: 127.0.0.1}]
  aliases: [WWW]
  networks: [back]
- image: i
  ports: [{name: p, containerPort: 8080, port: 81, publish: 8081}]
  ingress:
    - host: app.example.com
      path: /api
      stripPath: true
      port: 81
      protocol: GRPC
      tls: INTERNAL
      allowHttp: true
      requestHeaders: {X-From: proxy, A: b}
      responseHeaders: {Server: ""}
      basicAuth: logins
      maxBodySize: 1500B
    - {hosts: [example.com, "*.example.org"], paths: [/a, /b], redirect: app.example.com, tls: false}
    - a.example.com
- command: [a]
  placement:
    regions: [r]
    zones: [z]
    nodeSelector: {k: v, a: b}
    spreadTopology: zone
    tolerations: [{key: k, operator: EQUAL, value: v, effect: NO_EXECUTE}, {operator: EXISTS}]
    affinity:
      nodes:
        required: [{key: disk, operator: NOT_IN, values: [ssd]}]
        preferred: [{key: old, operator: DOES_NOT_EXIST, weight: 9}, {key: a, values: [b]}]
- command: [a]
  placement:
    affinity:
      workloads: {required: [{workload: db, topology: zone}], preferred: [{labels: {b: c, a: b}, weight: 100}]}
    antiAffinity:
      workloads: {required: [{labels: {app: web}}], preferred: [{workload: batch, topology: region}]}
- command: [a]
  rollout:
    {strategy: CANARY, maxSurge: 30%, minAvailable: 60%, batchSize: 4, pauseDuration: 5, minReady: 6.5,
     progressDeadline: 7, autoRollback: false, canary: 2, autoPromote: true}
- {command: [a], rollout: {maxSurge: 0, maxUnavailable: 2, minReadySeconds: 0, progressDeadlineSeconds: 9}}
- command: [a]
  ports: [{name: p}]
  livenessProbe: {exec: {command: [check]}, failureThreshold: 5}
  readinessProbe: {http: {port: p, path: /ready}, initialDelay: 1, period: 2, timeout: 0.5, successThreshold: 2}
- command: [a]
  ports: [{name: p}]
  livenessProbe: {tcp: {port: p}}
  readinessProbe: {httpGet: {port: p}, initialDelaySeconds: 1, periodSeconds: 2, timeoutSeconds: 3}
- {image: i, ports: [{name: p}], livenessProbe: {tcpSocket: {port: p}}, readinessProbe: {image: {}, period: 3}}
- image: i
  secrets:
    - {name: db, file: db.txt, mode: "0440", uid: postgres, gid: 999}
    - {name: api, env: API_KEY}
    - {name: key, path: /etc/key.pem}
    - token
  files: [{path: /etc/app.conf, content: x}, {path: /etc/more.conf, config: more, mode: 0, uid: 0, gid: adm}]
- {command: [a], secrets: [{name: db, uid: 5, gid: 6}], files: [{path: app.conf, uid: web, gid: 0}]}
- image: i
  volumes:
    - {name: data, mountPath: /data, hostPath: /srv/data, readOnly: true, networkDrive: /srv}
    - {name: mounts, mountPath: /mnt, hostPath: /mnt, propagation: rslave}
    - {name: scratch, mountPath: /scratch, size: 2Gi}
- image: i
  volumes:
    - {name: site, mountPath: /site, persistent: true, claim: www, folder: site, subPath: a/b, noCopy: true}
    - {name: kept, mountPath: /kept, persistent: true, shared: true}
    - {name: pages, mountPath: /pages, folder: pages}
- image: i
  secrets: [{name: nas, driverOption: nas.o}]
  volumes:
    - {name: nas, mountPath: /nas, driver: local, driverOptions: {type: cifs, device: //nas/db}, volumeName: nas}
    - {name: plugin, mountPath: /plugin, driver: rclone}
- image: i
  tty: true
  stdin: true
  hostname: web.example
  extraHosts: {db: 10.0.0.7, a: host-gateway}
  dns: {servers: [10.0.0.53], search: [example.com], options: ["ndots:2"]}
  shmSize: 256Mi
  sysctls: {net.core.somaxconn: 1024, net.ipv4.tcp_rmem: "1"}
  hostPid: true
  hostIpc: true
  discoverPorts: true
  tmpfs: {/run: size=1m}
  devices: [{path: /dev/zigbee, containerPath: /dev/ttyUSB0}, /dev/snd]
  containerLabels: {traefik.enable: true}
- image: i
  hostNetwork: true
  securityContext:
    privileged: true
    runAsUser: web
    runAsGroup: www
    runAsNonRoot: true
    supplementalGroups: [video, 44]
    options: [no-new-privileges, "seccomp:unconfined"]
    readOnlyRootFilesystem: true
- command: [a]
  securityContext:
    runAsUser: 0
    runAsGroup: 1000
    runAsNonRoot: false
    readOnlyRoot: true
    privateTmp: true
    capabilities: {add: [NET_ADMIN, cap_chown], drop: [ALL]}
    rlimits: {core: unlimited, nofile: {soft: 10, hard: 20}, rtprio: 5}
