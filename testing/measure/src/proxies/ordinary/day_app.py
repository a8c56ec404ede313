"""The server of a day for gunicorn. It waits for as long as the header `order` says, and notes that in a file."""

import json
import os
import time
from wsgiref.types import StartResponse, WSGIEnvironment


def application(environ: WSGIEnvironment, start_response: StartResponse) -> list[bytes]:
    if "HTTP_ORDER" in environ:
        cost = json.loads(environ["HTTP_ORDER"])["cost"]
        seconds = cost["secs"] + cost["nanos"] / 1e9
        with open(os.environ["WORK_FILE"], "a") as work:
            print(seconds, file=work)
        time.sleep(seconds)
    start_response("200 OK", [("Content-Length", "2")])
    return [b"ok"]
