FROM stage-downloads AS postgres-download
RUN micromamba create -qy -p /usr/lib/postgresql/18 -c conda-forge postgresql=18 && cd /usr/lib/postgresql/18 \
 && rm -rf include lib/*.a share/doc share/man

FROM stage-base
RUN useradd -r -u 999 -d /var/lib/postgresql postgres && install -d -m 1777 -o postgres /var/lib/postgresql
COPY --from=postgres-download /usr/lib/postgresql/18 /usr/lib/postgresql/18
ENV PG_MAJOR=18 PGDATA=/var/lib/postgresql/18/docker LANG=C.UTF-8 PATH=$PATH:/usr/lib/postgresql/18/bin
COPY postgres.sh /usr/local/bin/docker-entrypoint.sh
VOLUME /var/lib/postgresql
EXPOSE 5432
STOPSIGNAL SIGINT
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["postgres"]
