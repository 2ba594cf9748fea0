FROM stage-base
RUN useradd -u 1883 mosquitto && install-packages mosquitto \
 && install -d -o mosquitto -g mosquitto /mosquitto/config /mosquitto/data /mosquitto/log
COPY mosquitto.sh /docker-entrypoint.sh
VOLUME /mosquitto/data /mosquitto/log
EXPOSE 1883
ENTRYPOINT ["/docker-entrypoint.sh"]
CMD ["/usr/sbin/mosquitto", "-c", "/mosquitto/config/mosquitto.conf"]
