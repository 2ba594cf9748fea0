FROM shop-base:1
ENV PATH=/usr/lib/postgresql/15/bin:/usr/bin:/bin PGDATA=/data/pg PGUSER=shop
RUN install -d -o postgres -g postgres /data /var/run/postgresql
COPY start.sh /
USER postgres
STOPSIGNAL SIGINT
EXPOSE 5432
CMD ["sh", "/start.sh"]
