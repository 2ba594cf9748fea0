# The MQTT broker Mosquitto with the user "app". Set PASSWORD in .env.
# Port 1883 is not encrypted, so allow it only from a private network.
services:
  mosquitto:
    image: eclipse-mosquitto:2
    restart: unless-stopped
    environment:
      PASSWORD: ${PASSWORD:?}
    command:
      - sh
      - -ec
      - |
        rm -f /mosquitto/passwords
        mosquitto_passwd -b -c /mosquitto/passwords app "$$PASSWORD"
        chown mosquitto:mosquitto /mosquitto/passwords
        exec mosquitto -c /mosquitto/config/mosquitto.conf
    ports: ["1883:1883"]
    volumes:
      - ./mosquitto.conf:/mosquitto/config/mosquitto.conf:ro
      - data:/mosquitto/data
volumes:
  data:
