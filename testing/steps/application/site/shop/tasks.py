"""A worker and a scheduler, which note in the database what they do."""

import atexit
import os
import pathlib
import socket
import sys
import time

import celery
import celery.signals
import django
from django.conf import settings
from django.db import connection

if "worker" in sys.argv and pathlib.Path(__file__).with_name("worker-fails").exists():
    raise ImportError("no module named invoices")

django.setup()
app = celery.Celery(broker=os.environ["BROKER_URL"])
app.conf.beat_schedule = {"tick": {"task": "shop.tasks.tick", "schedule": 5}}


def note(kind, name=""):
    """It writes the column that the migration of its release has added."""
    with connection.cursor() as cursor:
        columns = f"kind, name, process, added_in_{settings.RELEASE}, release"
        process = f"{socket.gethostname()}/{os.getpid()}"
        values = [kind, name, process, settings.RELEASE]
        cursor.execute(f"INSERT INTO event ({columns}) VALUES (%s, %s, %s, 1, %s)", values)
    connection.close()


@app.task
def fulfil(name, seconds):
    note("begin", name)
    time.sleep(seconds)
    note("end", name)


@app.task
def tick():
    note("tick")


@celery.signals.beat_init.connect
def note_scheduler(**_):
    note("scheduler starts")
    atexit.register(note, "scheduler ends")
