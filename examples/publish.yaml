# A port that answers on every node, for anybody. Ports that are not published are closed outside the cluster.
# It needs agents that run as root; `apply` prints the addresses, or what is missing.
apiVersion: cloudless/v1
kind: Workload
metadata:
  name: publish
spec:
  command: ["python3", "-m", "http.server", "$(CLOUDLESS_PORT_HTTP)"]
  replicas: 2
  ports:
    - name: http
      publish: 18092
