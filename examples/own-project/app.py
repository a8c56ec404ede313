"""A gRPC service that keeps notes in PostgreSQL. It knows nothing of wardkeep."""

import os
import signal
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import grpc
import psycopg
from grpc_reflection.v1alpha import reflection  # type: ignore[import-untyped]

protos, services = grpc.protos_and_services("notes.proto")


def query(context: grpc.ServicerContext, sql: str, value: object) -> Any:
    try:
        with psycopg.connect(os.environ["DATABASE_URL"], connect_timeout=2) as database:
            return database.execute(sql, [value]).fetchone()
    except psycopg.OperationalError:
        context.abort(grpc.StatusCode.UNAVAILABLE, "the database does not answer")


class Notes:
    def Add(self, request: Any, context: grpc.ServicerContext) -> Any:
        row = query(context, "INSERT INTO notes (text) VALUES (%s) RETURNING id", request.text)
        return protos.Note(id=row[0], text=request.text)

    def Get(self, request: Any, context: grpc.ServicerContext) -> Any:
        row = query(context, "SELECT text FROM notes WHERE id = %s", request.id)
        if not row:
            context.abort(grpc.StatusCode.NOT_FOUND, "there is no such note")
        return protos.Note(id=request.id, text=row[0])

    def Tidy(self, request: Any, context: grpc.ServicerContext) -> Any:
        query(context, "DELETE FROM notes WHERE day < current_date - %s RETURNING id", request.days)
        return request


with psycopg.connect(os.environ["DATABASE_URL"]) as connection:
    # Several containers start at once.
    connection.execute("SELECT pg_advisory_xact_lock(1)")
    connection.execute("CREATE TABLE IF NOT EXISTS notes (id serial PRIMARY KEY, text text, day date DEFAULT now())")
server = grpc.server(ThreadPoolExecutor(16))
services.add_NotesServicer_to_server(Notes(), server)
reflection.enable_server_reflection(["acme.Notes"], server)
server.add_insecure_port(os.environ.get("LISTEN", "0.0.0.0:50051"))
server.start()
signal.signal(signal.SIGTERM, lambda *_: server.stop(5))
server.wait_for_termination()
