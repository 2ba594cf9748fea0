FROM stage-base
RUN useradd -r -u 999 mysql && install-packages mariadb-server-core mariadb-client-core \
 && install -d -o mysql -g mysql /var/lib/mysql /run/mysqld \
 && printf '[mariadbd]\ndatadir=/var/lib/mysql\nskip-name-resolve\n' >/etc/mysql/conf.d/docker.cnf
COPY mariadb.sh /usr/local/bin/docker-entrypoint.sh
VOLUME /var/lib/mysql
EXPOSE 3306
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["mariadbd"]
