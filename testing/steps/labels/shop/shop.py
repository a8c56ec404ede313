"""One image with three commands: web, worker and migrate. Each release needs a column that its migration adds."""

import http.server
import json
import os
import pathlib
import signal
import socketserver
import sys
import threading
import time

import psycopg

RELEASE = int(pathlib.Path("/release").read_text().split()[0])


def sql(text):
    with psycopg.connect("postgres://shop@db/postgres?connect_timeout=2", autocommit=True) as connection:
        cursor = connection.execute(text)
        return [row[0] for row in cursor] if cursor.description else []


class Pages(http.server.BaseHTTPRequestHandler):
    def answer(self, query):
        try:
            status, body = 200, json.dumps(sql(query)).encode()
        except psycopg.Error:
            status, body = 500, b"null"
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self):
        self.answer(f"SELECT count(of_{RELEASE}) FROM orders")

    def do_POST(self):
        self.answer(self.rfile.read(int(self.headers["Content-Length"])).decode())

    def log_message(self, *args):
        pass


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    request_queue_size = 512


def web():
    with Server(("", 8000), Pages) as server:
        threading.Thread(target=server.serve_forever, args=[0.05]).start()
        stop.wait()
        server.shutdown()


def worker():
    while not stop.wait(1):
        try:
            sql("UPDATE orders SET is_sent = true WHERE is_sent IS NULL")
        except psycopg.OperationalError as error:
            print(error, flush=True)


def migrate():
    sql("CREATE TABLE IF NOT EXISTS orders (id bigint, is_sent bool)")
    sql(f"ALTER TABLE orders ADD IF NOT EXISTS of_{RELEASE} int")


def terminate(*args):
    if os.path.exists("/stops-slowly"):
        print("stopping", flush=True)
        time.sleep(5)
    stop.set()


stop = threading.Event()
signal.signal(signal.SIGTERM, terminate)
signal.signal(signal.SIGUSR1, lambda *args: os._exit(1))
signal.signal(signal.SIGUSR2, lambda *args: os._exit(0))
{"web": web, "worker": worker, "migrate": migrate}[sys.argv[1]]()
