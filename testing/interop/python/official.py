#!/usr/bin/env python3
"""gRPC's official interoperability tests, with grpcio as the client or the server, with default settings.

    python3 official.py call 127.0.0.1:7500     run the tests; ends with 1 if one fails
    python3 official.py last 127.0.0.1:7500 60  read a stream for this many seconds, without a deadline
    python3 official.py serve                   print the address, and serve until standard input ends;
                                                as a ward, serve where the node says

Left out are tests that need TLS or credentials, and those that change compression within a request stream,
which grpcio cannot do.
"""

import concurrent.futures
import importlib
import os
import queue
import sys
import tempfile
import time

import grpc
from grpc_reflection.v1alpha import reflection

from check import Failed, expect, generate, require

REQUEST_BYTES, REPLY_BYTES = 271_828, 314_159
# Sizes of the messages in streams, to the server and back.
UP, DOWN = (27_182, 8, 1_828, 45_904), (31_415, 9, 2_653, 58_979)
SPECIAL = "\t\ntest with whitespace\r\nand Unicode BMP ☺ and non-BMP 😈\t\n"
INITIAL = ("x-grpc-test-echo-initial", "test_initial_metadata_value")
TRAILING = ("x-grpc-test-echo-trailing-bin", b"\xab\xab\xab")
MANY = 1_000
Code = grpc.StatusCode


class Client:
    def __init__(self, address, pb, stubs):
        self.channel = grpc.insecure_channel(address)
        self.stub = stubs.TestServiceStub(self.channel)
        self.pb = pb

    def payload(self, size):
        return self.pb.Payload(body=bytes(size))

    def large(self, **fields):
        return self.pb.SimpleRequest(response_size=REPLY_BYTES, payload=self.payload(REQUEST_BYTES), **fields)

    def ask(self, sizes, payload=0, **fields):
        """A request for one reply of each of these sizes."""
        parameters = [self.pb.ResponseParameters(size=size) for size in sizes]
        return self.pb.StreamingOutputCallRequest(
            response_parameters=parameters, payload=self.payload(payload), **fields
        )

    def input(self, sizes):
        return (self.pb.StreamingInputCallRequest(payload=self.payload(size)) for size in sizes)


def sizes(replies):
    return tuple(len(reply.payload.body) for reply in replies)


def failure(call, *arguments, **options):
    """Makes a call that must fail, and returns its error."""
    try:
        answer = call(*arguments, **options)
        if hasattr(answer, "__next__"):
            list(answer)
    except grpc.RpcError as error:
        return error
    raise Failed("the call succeeded")


def empty_unary(client):
    client.stub.EmptyCall(client.pb.Empty())


def large_unary(client):
    expect(len(client.stub.UnaryCall(client.large()).payload.body), REPLY_BYTES, "bytes of the reply")


def client_compressed_unary(client):
    yes, no = client.pb.BoolValue(value=True), client.pb.BoolValue(value=False)
    refused = failure(client.stub.UnaryCall, client.large(expect_compressed=yes))
    expect(refused.code(), Code.INVALID_ARGUMENT, "code")
    client.stub.UnaryCall(client.large(expect_compressed=yes), compression=grpc.Compression.Gzip)
    client.stub.UnaryCall(client.large(expect_compressed=no))


def server_compressed_unary(client):
    for value in (True, False):
        request = client.large(response_compressed=client.pb.BoolValue(value=value))
        expect(len(client.stub.UnaryCall(request).payload.body), REPLY_BYTES, "bytes of the reply")


def client_streaming(client):
    reply = client.stub.StreamingInputCall(client.input(UP))
    expect(reply.aggregated_payload_size, sum(UP), "bytes in all")


def server_streaming(client):
    expect(sizes(client.stub.StreamingOutputCall(client.ask(DOWN))), DOWN, "sizes")


def server_compressed_streaming(client):
    request = client.ask((31_415, 92_653))
    for parameters, value in zip(request.response_parameters, (True, False)):
        parameters.compressed.value = value
    expect(sizes(client.stub.StreamingOutputCall(request)), (31_415, 92_653), "sizes")


def ping_pong(client):
    requests = queue.Queue()
    replies = client.stub.FullDuplexCall(iter(requests.get, None))
    for down, up in zip(DOWN, UP):
        requests.put(client.ask([down], up))
        expect(sizes([next(replies)]), (down,), "size")
    requests.put(None)
    expect(sizes(replies), (), "further replies")


def empty_stream(client):
    expect(sizes(client.stub.FullDuplexCall(iter(()))), (), "replies")


def custom_metadata(client):
    _, unary = client.stub.UnaryCall.with_call(client.large(), metadata=(INITIAL, TRAILING))
    requests = iter([client.ask([REPLY_BYTES], REQUEST_BYTES)])
    stream = client.stub.FullDuplexCall(requests, metadata=(INITIAL, TRAILING))
    expect(sizes(stream), (REPLY_BYTES,), "size")
    for call in (unary, stream):
        require(INITIAL in tuple(map(tuple, call.initial_metadata())), "the value is missing from the initial metadata")
        require(TRAILING in tuple(map(tuple, call.trailing_metadata())), "the value is missing from the trailing metadata")


def status(client, message):
    asked = client.pb.EchoStatus(code=2, message=message)
    unary = failure(client.stub.UnaryCall, client.pb.SimpleRequest(response_status=asked))
    stream = failure(client.stub.FullDuplexCall, iter([client.ask((), response_status=asked)]))
    for seen in (unary, stream):
        expect((seen.code(), seen.details()), (Code.UNKNOWN, message), "status")


def status_code_and_message(client):
    status(client, "test status message")


def special_status_message(client):
    status(client, SPECIAL)


def unimplemented(client, service):
    call = client.channel.unary_unary(f"/grpc.testing.{service}/UnimplementedCall")
    expect(failure(call, b"").code(), Code.UNIMPLEMENTED, "code")


def unimplemented_method(client):
    unimplemented(client, "TestService")


def unimplemented_service(client):
    unimplemented(client, "UnimplementedService")


def cancel_after_begin(client):
    requests = queue.Queue()
    call = client.stub.StreamingInputCall.future(iter(requests.get, None))
    call.cancel()
    requests.put(None)
    expect(call.code(), Code.CANCELLED, "code")


def cancel_after_first_response(client):
    requests = queue.Queue()
    replies = client.stub.FullDuplexCall(iter(requests.get, None))
    requests.put(client.ask(DOWN[:1], UP[0]))
    expect(sizes([next(replies)]), DOWN[:1], "size")
    replies.cancel()
    requests.put(None)
    expect(replies.code(), Code.CANCELLED, "code")


def timeout_on_sleeping_server(client):
    requests = queue.Queue()
    requests.put(client.ask((), UP[0]))
    seen = failure(client.stub.FullDuplexCall, iter(requests.get, None), timeout=0.001)
    requests.put(None)
    expect(seen.code(), Code.DEADLINE_EXCEEDED, "code")


def concurrent_large_unary(client):
    calls = [client.stub.UnaryCall.future(client.large()) for _ in range(MANY)]
    failed = [call.exception() for call in calls if call.exception()]
    require(not failed, f"{len(failed)} of {MANY} failed, one with {failed[:1]}")


CASES = (
    empty_unary,
    large_unary,
    client_compressed_unary,
    server_compressed_unary,
    client_streaming,
    server_streaming,
    server_compressed_streaming,
    ping_pong,
    empty_stream,
    custom_metadata,
    status_code_and_message,
    special_status_message,
    unimplemented_method,
    unimplemented_service,
    cancel_after_begin,
    cancel_after_first_response,
    timeout_on_sleeping_server,
    concurrent_large_unary,
)


def call(client):
    failed = 0
    for case in CASES:
        begun = time.monotonic()
        try:
            case(client)
            print(f"ok: {case.__name__}, {time.monotonic() - begun:.2f} s", flush=True)
        except Exception as error:  # any exception means that the test has failed
            failed += 1
            print(f"FAILED: {case.__name__}: {error!r}"[:500], flush=True)
    return 1 if failed else 0


def last(client, seconds):
    request = client.ask([1] * seconds)
    for parameters in request.response_parameters:
        parameters.interval_us = 1_000_000
    expect(len(sizes(client.stub.StreamingOutputCall(request))), seconds, "replies")
    return 0


def servicer(pb, stubs):
    class Official(stubs.TestServiceServicer):
        def EmptyCall(self, _request, _context):
            return pb.Empty()

        def UnaryCall(self, request, context):
            echo_metadata(context)
            if echo_status(request, context):
                return pb.SimpleResponse()
            if request.response_compressed.value:
                context.set_compression(grpc.Compression.Gzip)
            return pb.SimpleResponse(payload=pb.Payload(body=bytes(request.response_size)))

        def StreamingInputCall(self, requests, _context):
            size = sum(len(request.payload.body) for request in requests)
            return pb.StreamingInputCallResponse(aggregated_payload_size=size)

        def StreamingOutputCall(self, request, context):
            yield from self.FullDuplexCall(iter([request]), context)

        def FullDuplexCall(self, requests, context):
            echo_metadata(context)
            for request in requests:
                if echo_status(request, context):
                    return
                for parameters in request.response_parameters:
                    time.sleep(parameters.interval_us / 1e6)
                    yield pb.StreamingOutputCallResponse(payload=pb.Payload(body=bytes(parameters.size)))

    return Official()


def echo_metadata(context):
    metadata = dict(context.invocation_metadata())
    of = lambda key: ((key, metadata[key]),) if key in metadata else ()
    context.send_initial_metadata(of(INITIAL[0]))
    context.set_trailing_metadata(of(TRAILING[0]))


def echo_status(request, context):
    asked = request.response_status
    if asked.code:
        context.set_code(next(code for code in Code if code.value[0] == asked.code))
        context.set_details(asked.message)
    return asked.code != 0


def serve(pb, stubs):
    server = grpc.server(concurrent.futures.ThreadPoolExecutor(16))
    stubs.add_TestServiceServicer_to_server(servicer(pb, stubs), server)
    if address := os.environ.get("WARDKEEP_ADDRESS"):
        reflection.enable_server_reflection(["grpc.testing.TestService"], server)
        server.add_insecure_port(address)
        server.start()
        return server.wait_for_termination()
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    print(f"listening on 127.0.0.1:{port}", flush=True)
    sys.stdin.read()
    server.stop(0).wait()
    return 0


def main(arguments):
    with tempfile.TemporaryDirectory(prefix="wardkeep-interop-") as out:
        generate(out)
        pb, stubs = (importlib.import_module(name) for name in ("official_pb2", "official_pb2_grpc"))
    match arguments:
        case ["call", address]:
            return call(Client(address, pb, stubs))
        case ["last", address, seconds]:
            return last(Client(address, pb, stubs), int(seconds))
        case ["serve"]:
            return serve(pb, stubs)
    print(__doc__, file=sys.stderr)
    return 2


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
