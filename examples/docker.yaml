# A workload that runs a container image. The node needs a Docker engine (see docs/guides/manifests.md). The container
# port is fixed, and the agent chooses the host port.
apiVersion: cloudless/v1
kind: Workload
metadata:
  name: docker
spec:
  image: busybox:1.36
  command: ["httpd", "-f", "-p", "8000"]
  ports:
    - name: http
      containerPort: 8000
  stopGrace: 1s
