# A web server with readiness and liveness probes. While /readyz returns 503, the task keeps running but is not
# available: `cloudless task list` shows it as not ready, and an update waits for it. If /livez fails three times in a
# row, the task is restarted.
#
#   cloudless workload apply -f example:probes
#   cloudless task list -w probes           # see the READY column
#   cloudless events -f                     # watch for TaskReady, TaskNotReady and TaskUnhealthy
apiVersion: cloudless/v1
kind: Workload
metadata:
  name: probes
spec:
  executor: process
  command: ["python3", "-u", "-c"]
  args:
    - |
      import http.server, os, sys, time

      BEGAN = time.monotonic()

      class Server(http.server.BaseHTTPRequestHandler):
          def do_GET(self):
              warm = time.monotonic() - BEGAN > 2       # two seconds to warm up
              busy = os.path.exists("busy")             # touch it in the task's directory to take it out of service
              good = {"/livez": True, "/readyz": warm and not busy}.get(self.path, False)
              self.send_response(200 if good else 503)
              self.end_headers()

          def log_message(self, *_):
              pass

      # On every address: a probe asks where others would.
      http.server.ThreadingHTTPServer(("", int(sys.argv[1])), Server).serve_forever()
    - $(CLOUDLESS_PORT_HTTP)
  ports:
    - name: http
  replicas: 2
  readinessProbe:
    http:
      path: /readyz
      port: http
    period: 1s
    failureThreshold: 2
  livenessProbe:
    http:
      path: /livez
      port: http
    initialDelay: 5s
    period: 5s
    timeout: 2s
  restartPolicy:
    policy: ALWAYS
    backoff: 1s
