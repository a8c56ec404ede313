// The service in Go. It has no reflection: its node reads a descriptor file instead.
package main

import (
	"context"
	"log"
	"net"
	"os"

	"github.com/golang/protobuf/ptypes/wrappers"
	"google.golang.org/grpc"
)

func count(_ any, ctx context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
	var below, primes wrappers.UInt32Value
	if err := decode(&below); err != nil {
		return nil, err
	}
	for n := uint32(2); n < below.Value && ctx.Err() == nil; n++ {
		if isPrime(uint64(n)) {
			primes.Value++
		}
	}
	return &primes, ctx.Err()
}

func isPrime(n uint64) bool {
	for d := uint64(2); d*d <= n; d++ {
		if n%d == 0 {
			return false
		}
	}
	return true
}

func main() {
	listener, err := net.Listen("unix", os.Getenv("WARDKEEP_SOCKET"))
	if err != nil {
		log.Fatal(err)
	}
	server := grpc.NewServer()
	// protoc-gen-go-grpc would write this. It is here so that you need no generator.
	methods := []grpc.MethodDesc{{MethodName: "Count", Handler: count}}
	server.RegisterService(&grpc.ServiceDesc{ServiceName: "polyglot.Primes", Methods: methods}, nil)
	log.Fatal(server.Serve(listener))
}
