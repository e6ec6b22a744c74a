package grpcresolver_test

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/status"

	"bramah.example/bramah"
	"bramah.example/bramah/bramahtest"
	"bramah.example/bramah/grpcresolver"
	. "bramah.example/bramah/internal/check"
)

func serve(t *testing.T, id string, options ...grpc.ServerOption) bramah.Instance {
	listener, server := Must(net.Listen("tcp", "127.0.0.1:0")), grpc.NewServer(options...)
	grpc_health_v1.RegisterHealthServer(server, health.NewServer())
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	return bramah.Instance{ID: id, Address: "127.0.0.1", Port: listener.Addr().(*net.TCPAddr).Port}
}

// dial returns a function that makes a call, and reports which address answered.
func dial(t *testing.T, builder resolver.Builder, target string, options ...grpc.DialOption) func() (string, error) {
	plain := grpc.WithTransportCredentials(insecure.NewCredentials())
	ctx, conn := Context(t), Must(grpc.NewClient(target, append(options, grpc.WithResolvers(builder), plain)...))
	t.Cleanup(func() { conn.Close() })
	return func() (string, error) {
		var server peer.Peer
		_, err := grpc_health_v1.NewHealthClient(conn).Check(ctx, &grpc_health_v1.HealthCheckRequest{}, grpc.Peer(&server))
		return fmt.Sprint(server.Addr), err
	}
}

// awaitShare waits until the instance answers from least to most of 40 consecutive calls, and none fails.
func awaitShare(t *testing.T, call func() (string, error), instance bramah.Instance, least, most int) {
	t.Helper()
	Eventually(t, func() bool {
		answered := 0
		for range 40 {
			if address, err := call(); err != nil {
				return false
			} else if address == instance.HostPort() {
				answered++
			}
		}
		return least <= answered && answered <= most
	})
}

const (
	roundRobin = `{"loadBalancingConfig": [{"round_robin": {}}]}`
	retries    = `{"methodConfig": [{"name": [{}], "retryPolicy": {"maxAttempts": 2, "initialBackoff": "0.001s",
		"maxBackoff": "0.001s", "backoffMultiplier": 1, "retryableStatusCodes": ["UNAVAILABLE"]}}]}`
)

func failEveryOtherCall() grpc.UnaryServerInterceptor {
	var calls atomic.Int64
	return func(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
		if calls.Add(1)%2 == 1 {
			return nil, status.Error(codes.Unavailable, "try again")
		}
		return handle(ctx, request)
	}
}

func TestCallsFollowTheRegistry(t *testing.T) {
	cell, ctx := bramahtest.Start(t), Context(t)
	builder, owner := grpcresolver.New(cell.Client(t)), cell.Client(t)
	call := dial(t, builder, "bramah:///carts")
	Eventually(t, func() bool { return strings.Contains(fmt.Sprint(Err(call())), "no usable instance") })
	Says(t, Err(dial(t, builder, "bramah://carts")()), "bramah:///SERVICE")
	Says(t, Err(dial(t, builder, "bramah:///Carts")()), "service name")

	a, b := serve(t, "a"), serve(t, "b")
	a.Weight, a.Zone, b.Tags = 3, "west", []string{"v2"}
	first, second := Must(owner.Register(ctx, "carts", a)), Must(owner.Register(ctx, "carts", b))
	awaitShare(t, call, a, 28, 32)
	awaitShare(t, dial(t, builder, "bramah:///carts?tag=v2"), b, 40, 40)
	awaitShare(t, dial(t, builder, "bramah:///carts?zone=west"), a, 40, 40)

	flaky := serve(t, "c", grpc.UnaryInterceptor(failEveryOtherCall()))
	Must(owner.Register(ctx, "flaky", flaky))
	awaitShare(t, dial(t, builder, "bramah:///flaky", grpc.WithDefaultServiceConfig(retries)), flaky, 40, 40)
	awaitShare(t, dial(t, builder, "bramah:///carts", grpc.WithDefaultServiceConfig(retries)), a, 28, 32)
	awaitShare(t, dial(t, builder, "bramah:///carts", grpc.WithDefaultServiceConfig(roundRobin)), a, 20, 20)

	a.Health, b.Draining = bramah.HealthCritical, true
	OK(t, first.Update(ctx, a))
	awaitShare(t, call, b, 40, 40)
	OK(t, second.Update(ctx, b))
	awaitShare(t, call, a, 40, 40)

	cell.Kill(0)
	awaitShare(t, call, a, 40, 40)
	// This builds a new resolver, as gRPC does for a channel that was idle.
	awaitShare(t, dial(t, builder, "bramah:///carts"), a, 40, 40)
	cell.Restart(t, 0)
	OK(t, first.Close(ctx))
	Eventually(t, func() bool { return Err(call()) != nil })
}
