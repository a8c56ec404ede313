"""Runs in a pod. Adds a note, reads it again and again, and checks each reply. Prints its counts as JSON each second."""

import json
import os
import pathlib
import signal
import sys
import threading
import time

import grpc

protos, services = grpc.protos_and_services("notes.proto")
signal.signal(signal.SIGTERM, lambda *_: sys.exit())

address = os.environ["NOTES_ADDRESS"]
if folder := os.environ.get("WARDKEEP_TLS_DIR"):
    files = [pathlib.Path(folder, name).read_bytes() for name in ("ca.crt", "tls.key", "tls.crt")]
    channel = grpc.secure_channel(address, grpc.ssl_channel_credentials(*files))
else:
    channel = grpc.insecure_channel(address)
notes = services.NotesStub(channel)
note = notes.Add(protos.Note(text=os.urandom(8).hex()), timeout=60, wait_for_ready=True)
good, failures = [], []


def read():
    while True:
        try:
            reply = notes.Get(protos.Note(id=note.id), timeout=10)
            if reply == note:
                good.append(None)
            else:
                failures.append(f"wrong reply: {reply}")
        except grpc.RpcError as error:
            failures.append(f"{time.strftime('%X')} {error.code()}: {error.details()}")
        time.sleep(0.2)


for _ in range(2):
    threading.Thread(target=read, daemon=True).start()
while True:
    print(json.dumps({"good": len(good), "failed": len(failures), "failures": failures[-3:]}), flush=True)
    time.sleep(1)
