"""An application for gunicorn. With MODEL, it embeds 16 tokens with ONNX Runtime. Otherwise it only holds memory."""

import os
import threading
import time

# Each release is a copy of this file with another value here.
HOLDS_MIB = 80
kept = []

if "MODEL" in os.environ:
    import numpy
    import onnxruntime

    options = onnxruntime.SessionOptions()
    options.intra_op_num_threads = 1
    model = onnxruntime.InferenceSession(os.environ["MODEL"], options)

    def work():
        ids = numpy.array([[101, *range(2000, 2014), 102]])
        inputs = {"input_ids": ids, "attention_mask": ids * 0 + 1, "token_type_ids": ids * 0}
        return f"{model.run(None, inputs)[0].mean():.3f}"
else:
    kept.append(b"x" * (HOLDS_MIB << 20))

    def work():
        time.sleep(0.05)
        return "done"


def leak():
    while True:
        kept.append(b"x" * (4 << 20))
        time.sleep(0.1)


def application(environ, start_response):
    path = environ["PATH_INFO"]
    if path == "/leak":
        threading.Thread(target=leak, daemon=True).start()
    if path == "/upload":
        text = str(sum(map(len, iter(lambda: environ["wsgi.input"].read(1 << 20), b""))))
    else:
        text = str(os.getpid()) if path in ("/leak", "/pid") else work()
    start_response("200 OK", [("Content-Length", str(len(text)))])
    return [text.encode()]
