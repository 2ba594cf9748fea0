# A small web service: three replicas, spread over the zones. Each replica responds with its task, node and zone.
#
#   cloudless workload apply -f example:hello
#   cloudless task list -w hello            # the PORTS column shows the port of each replica
#
# The server listens only on loopback. To accept connections from other hosts, replace "127.0.0.1" with "".
apiVersion: cloudless/v1
kind: Workload
metadata:
  name: hello
  labels:
    app: hello
spec:
  executor: process
  command: ["python3", "-u", "-c"]
  args:
    - |
      import http.server, json, os, signal, sys, threading

      PORT = int(sys.argv[1])
      FACTS = {
          "task": os.environ.get("CLOUDLESS_TASK_ID", ""),
          "node": os.environ.get("CLOUDLESS_NODE_ID", ""),
          "zone": os.environ.get("CLOUDLESS_ZONE", ""),
          "pid": os.getpid(),
      }

      class Hello(http.server.BaseHTTPRequestHandler):
          protocol_version = "HTTP/1.1"

          def do_GET(self):
              body = (json.dumps({"message": "hello", **FACTS}) + "\n").encode()
              self.send_response(200)
              self.send_header("Content-Type", "application/json")
              self.send_header("Content-Length", str(len(body)))
              self.end_headers()
              self.wfile.write(body)

          def log_message(self, *_):
              pass

      server = http.server.ThreadingHTTPServer(("127.0.0.1", PORT), Hello)
      # shutdown() waits for the loop it ends, so it must not run inside the loop's own thread.
      signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=server.shutdown).start())
      print("listening on", PORT, flush=True)
      server.serve_forever()
      print("stopped", flush=True)
    - $(CLOUDLESS_PORT_HTTP)
  ports:
    - name: http
      hostPort: 0
  resources:
    requests:
      cpu: 100m
      memory: 32Mi
  replicas: 3
  placement:
    spreadTopology: zone
  restartPolicy:
    policy: ALWAYS
  rollout:
    strategy: ROLLING_UPDATE
    maxSurge: 1
    maxUnavailable: 0
