# Workloads that start in dependency order. The server starts when the database is ready and the schema migration has
# completed. The order also applies to updates. If you apply new versions of the server and the migration together, the
# old server keeps running until the new migration has completed.
#
#   cloudless workload apply -f example:start-order --no-wait
#   cloudless workload explain shop         # show what the server is waiting for
apiVersion: cloudless/v1
kind: Workload
metadata:
  name: shop
spec:
  after:
    - shop-db
    - workload: shop-schema
      condition: COMPLETED
  command: ["sleep", "1000000"]
  replicas: 2
---
apiVersion: cloudless/v1
kind: Workload
metadata:
  name: shop-schema
spec:
  after: [shop-db]
  command: ["sh", "-c", "echo schema is up to date"]
  restartPolicy: NEVER
---
apiVersion: cloudless/v1
kind: Workload
metadata:
  name: shop-db
spec:
  command: ["python3", "-m", "http.server", "$(CLOUDLESS_PORT_SQL)"]
  ports:
    - name: sql
  readinessProbe:
    tcp:
      port: sql
    period: 1s
