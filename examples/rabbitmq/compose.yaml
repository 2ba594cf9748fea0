# RabbitMQ with the user "app". Set PASSWORD in .env.
# Port 5672 is not encrypted, so allow it only from a private network.
#
# RabbitMQ stores its queues under its host name, which cloudless keeps. With Docker Compose, also set `hostname`.
services:
  rabbitmq:
    image: rabbitmq:3
    restart: unless-stopped
    environment:
      RABBITMQ_DEFAULT_USER: app
      RABBITMQ_DEFAULT_PASS: ${PASSWORD:?}
    ports: ["5672:5672"]
    volumes: ["data:/var/lib/rabbitmq"]
volumes:
  data:
