# HTTPS from outside, by host name. `apply --wait` and `cloudless ingress list` print the URL.
# Names below .localhost are this machine; clients trust their certificates by `cloudless certificate root`.
apiVersion: cloudless/v1
kind: Workload
metadata:
  name: ingress
spec:
  command: ["sh", "-c", "echo hello > index.html; exec python3 -m http.server $CLOUDLESS_PORT_HTTP"]
  replicas: 2
  ports:
    - name: http
  readinessProbe:
    tcp: {port: http}
    period: 500ms
  ingress:
    - host: hello.localhost
      allowHttp: true
      responseHeaders:
        X-Content-Type-Options: nosniff
