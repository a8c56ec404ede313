"""The shop's HTTP front. It listens on PORT, and calls the tier `front` at WARDKEEP_PROXY."""

import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import grpc

protos, services = grpc.protos_and_services("shop.proto")
front = services.FrontStub(grpc.insecure_channel(os.environ["WARDKEEP_PROXY"], options=[("grpc.enable_http_proxy", 0)]))


class Pages(BaseHTTPRequestHandler):
    def answer(self) -> None:
        method = front.Get if self.command == "GET" else front.Put
        try:
            status, text = 200, method(protos.Item(text=self.path), timeout=5).text
        except grpc.RpcError:
            status, text = 500, "The shop is closed."
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    do_GET = do_POST = answer


ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Pages).serve_forever()
