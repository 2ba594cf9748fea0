# One workload finds another by name and port. `cloudless workload logs visitor` prints the answers.
# Within the namespace it is `greeter` or its alias `www`, from anywhere `greeter.default.cloudless`.
apiVersion: cloudless/v1
kind: Workload
metadata:
  name: greeter
spec:
  image: busybox:1.36
  command: ["sh", "-c", "echo hello > /tmp/index.html; exec busybox httpd -f -p 8000 -h /tmp"]
  aliases: [www]
  ports:
    - name: http
      containerPort: 8000
  stopGrace: 1s
---
apiVersion: cloudless/v1
kind: Workload
metadata:
  name: visitor
spec:
  image: busybox:1.36
  command: ["sh", "-c", "while true; do busybox wget -q -O - http://www:8000; sleep 5; done"]
  after: [greeter]
  stopGrace: 1s
