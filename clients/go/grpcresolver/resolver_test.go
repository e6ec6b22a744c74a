package grpcresolver_test

import (
	"fmt"
	"net"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/peer"

	"bramah.example/bramah"
	"bramah.example/bramah/bramahtest"
	"bramah.example/bramah/grpcresolver"
	. "bramah.example/bramah/internal/check"
)

func serve(t *testing.T, id string) bramah.Instance {
	listener, server := Must(net.Listen("tcp", "127.0.0.1:0")), grpc.NewServer()
	grpc_health_v1.RegisterHealthServer(server, health.NewServer())
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	return bramah.Instance{ID: id, Address: "127.0.0.1", Port: listener.Addr().(*net.TCPAddr).Port}
}

// dial returns a function that makes a call, and reports which address answered.
func dial(t *testing.T, client *bramah.Client, target string) func() (string, error) {
	plain := grpc.WithTransportCredentials(insecure.NewCredentials())
	ctx, conn := Context(t), Must(grpc.NewClient(target, grpc.WithResolvers(grpcresolver.New(client)), plain))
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

func TestCallsFollowTheRegistry(t *testing.T) {
	cell, ctx := bramahtest.Start(t), Context(t)
	client, owner := cell.Client(t), cell.Client(t)
	call := dial(t, client, "bramah:///carts")
	Eventually(t, func() bool { return strings.Contains(fmt.Sprint(Err(call())), "no usable instance") })
	Says(t, Err(dial(t, client, "bramah://carts")()), "bramah:///SERVICE")
	Says(t, Err(dial(t, client, "bramah:///Carts")()), "service name")

	a, b := serve(t, "a"), serve(t, "b")
	a.Weight, a.Zone, b.Tags = 3, "west", []string{"v2"}
	first, second := Must(owner.Register(ctx, "carts", a)), Must(owner.Register(ctx, "carts", b))
	awaitShare(t, call, a, 28, 32)
	awaitShare(t, dial(t, client, "bramah:///carts?tag=v2"), b, 40, 40)
	awaitShare(t, dial(t, client, "bramah:///carts?zone=west"), a, 40, 40)

	a.Health, b.Draining = bramah.HealthCritical, true
	OK(t, first.Update(ctx, a))
	awaitShare(t, call, b, 40, 40)
	OK(t, second.Update(ctx, b))
	awaitShare(t, call, a, 40, 40)

	cell.Kill(0)
	awaitShare(t, call, a, 40, 40)
	cell.Restart(t, 0)
	OK(t, first.Close(ctx))
	Eventually(t, func() bool { return Err(call()) != nil })
}
