# A folder of your machine, read-only on whichever node the task runs. Push it first, by
# `cloudless folder push site DIRECTORY`; after another push, apply again. `cloudless workload logs folder` lists it.
apiVersion: cloudless/v1
kind: Workload
metadata:
  name: folder
spec:
  command: ["sh", "-c", "ls -l /mnt; exec sleep 1000000"]
  volumes:
    - name: site
      folder: site
      mountPath: /mnt
  stopGrace: 1s
