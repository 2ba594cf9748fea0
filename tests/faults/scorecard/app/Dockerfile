# The test image of PostgreSQL provides psql and BusyBox.
FROM cloudless-test/postgres:1 AS files
RUN /bin/busybox --install -s /bin && ln -s "$(which psql)" /bin/psql
COPY web worker /bin/
COPY orders slow /www/cgi-bin/

FROM scratch
COPY --from=files / /
ENV PGHOST=db PGUSER=test PGDATABASE=postgres PGCONNECT_TIMEOUT=5
