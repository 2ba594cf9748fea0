"""A shop with a web server, a worker and a migration. The first argument selects one of them."""

import signal
import sys
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import psycopg2
import redis

QUEUE = redis.Redis("redis", socket_connect_timeout=3)


def query(sql, *arguments):
    with closing(psycopg2.connect(connect_timeout=3)) as connection, connection, connection.cursor() as cursor:
        cursor.execute(sql, arguments or None)
        return cursor.fetchone()[0] if cursor.description else None


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.respond("ok" if self.path == "/health" else query("SELECT count(*) FROM orders"))

    def do_POST(self):
        order = query("INSERT INTO orders DEFAULT VALUES RETURNING id")
        Path("/uploads", str(order)).write_bytes(self.rfile.read(int(self.headers["Content-Length"])))
        QUEUE.rpush("orders", order)
        self.respond(order)

    def respond(self, value):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(str(value).encode())


def serve():
    ThreadingHTTPServer(("", 8000), Handler).serve_forever()


def work():
    while True:
        if job := QUEUE.blpop("orders", 2):
            query("UPDATE orders SET done = true WHERE id = %s", int(job[1]))


def migrate():
    query("CREATE TABLE IF NOT EXISTS orders (id serial PRIMARY KEY, done bool DEFAULT false)")


signal.signal(signal.SIGTERM, lambda *_: sys.exit())
{"web": serve, "work": work, "migrate": migrate}[sys.argv[1]]()
