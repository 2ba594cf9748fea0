FROM stage-downloads AS mongo-download
RUN micromamba create -qy -p /opt/mongo -c conda-forge mongodb=7.0 && cd /opt/mongo && rm -rf bin/mongos include share

FROM stage-interpreter
RUN useradd -r -u 999 mongodb && install-packages python3-pymongo && install -d -o mongodb /data/db /data/configdb
COPY --from=mongo-download /opt/mongo /opt/mongo
ENV PATH=$PATH:/opt/mongo/bin
COPY mongo.sh /usr/local/bin/docker-entrypoint.sh
VOLUME /data/db /data/configdb
EXPOSE 27017
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["mongod"]
