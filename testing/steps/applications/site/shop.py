"""An application with slow imports. gunicorn has opened its port before it loads this."""

import time

time.sleep(6)


def app(environ, start_response):
    start_response("200 OK", [("Content-Type", "text/plain")])
    return [environ["wsgi.input"].read() or b"hello"]
