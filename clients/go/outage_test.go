package bramah_test

import (
	"context"
	"iter"
	"log/slog"
	"sync"
	"testing"
	"time"

	"bramah.example/bramah"
	"bramah.example/bramah/bramahtest"
	. "bramah.example/bramah/internal/check"
)

func firstError[T any](values iter.Seq2[T, error]) error {
	for _, err := range values {
		return err
	}
	return context.Canceled
}

// retries records the paths for which the client has logged that it is still waiting.
type retries struct {
	slog.Handler
	paths sync.Map
}

func (*retries) Enabled(context.Context, slog.Level) bool { return true }

func (r *retries) Handle(_ context.Context, record slog.Record) error {
	for attr := range record.Attrs {
		if attr.Key == "path" {
			r.paths.Store(attr.Value.String(), true)
		}
	}
	return nil
}

func TestAClientCanWaitForTheCellToStart(t *testing.T) {
	t.Parallel()
	own, waiting := bramahtest.Start(t), make(chan struct{})
	own.Kill(0)
	config := own.Config()
	config.Timeout, config.WaitForCell = 50*time.Millisecond, true
	warned := sync.OnceFunc(func() { close(waiting) })
	config.Logger = slog.New(slog.NewTextHandler(logTrigger{"still waiting for the cell", warned}, nil))
	ctx, cancel := context.WithCancel(t.Context()) // A deadline would replace the Timeout.
	defer context.AfterFunc(Context(t), cancel)()
	connected := Async(func() (*bramah.Client, error) {
		defer warned()
		return bramah.Connect(ctx, config)
	})
	<-waiting
	Is(t, Err(bramah.Connect(cancelled(), config)), context.Canceled)
	own.Restart(t, 0)
	client, err := connected()
	OK(t, err)
	client.Close()
}

func TestWaitsThatBeginInAnOutageOutlastIt(t *testing.T) {
	t.Parallel()
	own, logged := bramahtest.Start(t), &retries{Handler: slog.DiscardHandler}
	config := own.Config()
	config.Timeout, config.Logger = time.Second, slog.New(logged)
	client := Must(bramah.Connect(Context(t), config))
	defer client.Close()
	ctx, cancel := context.WithCancel(t.Context()) // A deadline would replace the Timeout.
	defer context.AfterFunc(Context(t), cancel)()
	own.Kill(0)
	results := make(chan error, 16)
	waits := map[string]func() error{
		"/lock":         func() error { return Err(client.Lock(ctx, "/lock")) },
		"/leader":       func() error { return Err(client.Election("/leader").Campaign(ctx, "a")) },
		"/permits":      func() error { return Err(client.Semaphore("/permits", 2).Acquire(ctx)) },
		"/file":         func() error { return firstError(client.WatchFile(ctx, "/file")) },
		"/observed":     func() error { return firstError(client.Election("/observed").Observe(ctx)) },
		"/services/web": func() error { return firstError(client.WatchService(ctx, "web")) },
	}
	for _, wait := range waits {
		go func() { results <- wait() }()
	}
	for path := range waits {
		Eventually(t, func() bool {
			_, retried := logged.paths.Load(path)
			return retried || len(results) > 0
		})
	}
	own.Restart(t, 0)
	for range waits {
		OK(t, <-results)
	}
}
