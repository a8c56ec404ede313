"""The service in Python. It listens where its node says, and tells it about itself through reflection."""

import faulthandler
import math
import os
import signal
from concurrent.futures import ThreadPoolExecutor

import grpc
from google.protobuf.wrappers_pb2 import UInt32Value
from grpc_reflection.v1alpha import reflection

services = grpc.services("primes.proto")


class Primes(services.PrimesServicer):
    def Count(self, request, context):
        primes = (n for n in range(2, request.value) if all(n % d for d in range(2, math.isqrt(n) + 1)))
        return UInt32Value(value=sum(1 for _ in primes))


faulthandler.register(signal.SIGUSR1)  # shows where a call is stuck
server = grpc.server(ThreadPoolExecutor(8))
services.add_PrimesServicer_to_server(Primes(), server)
reflection.enable_server_reflection(["polyglot.Primes"], server)
server.add_insecure_port(os.environ["WARDKEEP_ADDRESS"])
server.start()
server.wait_for_termination()
