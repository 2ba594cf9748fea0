FROM stage-base
RUN useradd -r -u 999 redis && install-packages redis-server && install -d -o redis /data
COPY redis.sh /usr/local/bin/docker-entrypoint.sh
WORKDIR /data
VOLUME /data
EXPOSE 6379
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["redis-server"]
