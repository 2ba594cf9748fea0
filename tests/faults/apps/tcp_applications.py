"""Clients for the examples that publish a TCP port."""

from __future__ import annotations

from collections.abc import Callable

import pika
import pymongo
from paho.mqtt import client as mqtt

from tests.faults.apps.application import Application, retry
from tests.faults.apps.project import CONNECT_TIMEOUT_S, PASSWORD, RESPONSE_TIMEOUT_S, USER
from tests.waiting import wait_until


class Mosquitto(Application):
    """A record is a retained message."""

    def write(self, record: str) -> None:
        self._exchange(record, retain=True)

    def read(self) -> set[str]:
        return self._exchange("end", retain=False) - {"end"}

    def _exchange(self, text: str, *, retain: bool) -> set[str]:
        """Subscribe, publish a message, and return all messages up to that one. Retained messages arrive first."""
        received: set[str] = set()
        client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2)
        client.username_pw_set(USER, PASSWORD)
        client.on_message = lambda _client, _data, message: received.add(message.payload.decode())
        client.connect(self.project.address)
        try:
            self._process_until(client, client.is_connected)
            client.subscribe("records/#")
            client.publish(f"records/{text}", text, qos=1, retain=retain)
            self._process_until(client, lambda: text in received)
        finally:
            client.disconnect()
        return received

    @staticmethod
    def _process_until(client: mqtt.Client, condition: Callable[[], bool]) -> None:
        wait_until(lambda: client.loop() != mqtt.MQTT_ERR_SUCCESS or condition(), deadline_s=RESPONSE_TIMEOUT_S)
        assert condition(), "the broker closed the connection"


class RabbitMq(Application):
    """A record is a persistent message in a durable queue. Reading does not acknowledge it, so it stays queued."""

    _QUEUE = "records"

    def write(self, record: str) -> None:
        with self._connect() as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            properties = pika.BasicProperties(delivery_mode=pika.DeliveryMode.Persistent)
            channel.basic_publish("", self._QUEUE, record, properties, mandatory=True)

    def read(self) -> set[str]:
        with self._connect() as connection:
            channel = connection.channel()
            channel.queue_declare(self._QUEUE, durable=True)
            return {body.decode() for body in iter(lambda: channel.basic_get(self._QUEUE)[2], None)}

    def _connect(self) -> pika.BlockingConnection:
        url = f"amqp://{USER}:{PASSWORD}@{self.project.address}/%2f?socket_timeout={CONNECT_TIMEOUT_S}"
        return pika.BlockingConnection(pika.URLParameters(f"{url}&blocked_connection_timeout={RESPONSE_TIMEOUT_S}"))


class MongoDb(Application):
    """A record is a document. The replica set accepts it only if its member still has the initial host name."""

    def install(self) -> None:
        super().install()
        with self._connect() as client:
            retry(client.server_info)
            client.admin.command("replSetInitiate")

    def write(self, record: str) -> None:
        with self._connect() as client:
            client.app.records.insert_one({"_id": record})

    def read(self) -> set[str]:
        with self._connect() as client:
            return {document["_id"] for document in client.app.records.find()}

    def _connect(self) -> pymongo.MongoClient:
        return pymongo.MongoClient(
            f"mongodb://{USER}:{PASSWORD}@{self.project.address}/?directConnection=true&w=majority",
            serverSelectionTimeoutMS=CONNECT_TIMEOUT_S * 1000,
            socketTimeoutMS=RESPONSE_TIMEOUT_S * 1000,
        )
