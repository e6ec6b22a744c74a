package bramah_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"bramah.example/bramah"
	. "bramah.example/bramah/internal/check"
)

func TestHooksSeeCallsSessionsAndStreams(t *testing.T) {
	ctx, _, dir := setUp(t)
	var seen sync.Map
	var streams atomic.Int64
	config := cell.Config()
	config.Hooks.Call = func(_ context.Context, call bramah.Call) (string, func(time.Duration, error)) {
		return "00-0123456789abcdef0123456789abcdef-0123456789abcdef-01", func(took time.Duration, err error) {
			seen.Store(fmt.Sprintln(call.Operation, call.Path, call.Cell != "", took > 0, errors.Is(err, bramah.ErrNotFound)), true)
		}
	}
	config.Hooks.Session = func(status bramah.SessionStatus) { seen.Store(status.State, true) }
	config.DialOptions = []grpc.DialOption{grpc.WithChainStreamInterceptor(func(ctx context.Context, desc *grpc.StreamDesc,
		conn *grpc.ClientConn, method string, next grpc.Streamer, options ...grpc.CallOption,
	) (grpc.ClientStream, error) {
		streams.Add(1)
		return next(ctx, desc, conn, method, options...)
	})}
	client := Must(bramah.Connect(ctx, config))
	defer client.Close()
	Equal(t, streams.Load() > 0, true)
	await := func(key any) {
		Eventually(t, func() bool {
			_, ok := seen.Load(key)
			return ok
		})
	}
	await(bramah.SessionHealthy)
	Is(t, Err(client.Get(ctx, "/ls/local"+dir+"/f")), bramah.ErrNotFound)
	await("get_contents " + dir + "/f true true true\n")
	Must(client.Lock(ctx, dir))
	await("open_node " + dir + " true true false\n")
	client.Close()
	await(bramah.SessionClosed)
}
