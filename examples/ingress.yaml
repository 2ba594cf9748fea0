# An HTTPS route that exposes a workload under a host name. `cloudless workload apply` and `cloudless ingress
# list` print the URL. Names that end in .localhost resolve to your own machine. To make a client trust their
# certificates, give it the root certificate from `cloudless certificate root`.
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
