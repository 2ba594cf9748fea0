FROM postgres:15 AS client
# A plain copy has no VOLUME, which would make the service stop first.
FROM scratch
COPY --from=client / /
COPY busybox /usr/local/bin/
COPY index.cgi /site/cgi-bin/
STOPSIGNAL SIGKILL
CMD ["busybox", "httpd", "-f", "-p", "8000", "-h", "/site"]
