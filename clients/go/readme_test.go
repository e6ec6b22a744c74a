package bramah_test

import (
	"context"
	"log"
	"os"
	"os/signal"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"bramah.example/bramah"
	. "bramah.example/bramah/internal/check"
)

func TestTheReadmeShowsTheCodeOfThisFile(t *testing.T) {
	read := func(name string) string { return strings.ReplaceAll(string(Must(os.ReadFile(name))), "\t", "") }
	blocks := regexp.MustCompile("(?s)```go\n(.*?)```").FindAllStringSubmatch(read("README.md"), -1)
	Equal(t, len(blocks) > 0, true)
	for _, block := range blocks {
		if !strings.Contains(read("readme_test.go"), block[1]) {
			t.Errorf("no test has this code:\n%s", block[1])
		}
	}
}

func TestReadmeWorker(t *testing.T) {
	guide(t, "/jobs/leader#x", func(ctx context.Context, _ *bramah.Client) error {
		config := cell.Config()
		ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
		defer stop()
		config.WaitForCell = true // It may start during an outage.
		client, err := bramah.Connect(ctx, config)
		if err != nil {
			return err
		}
		defer client.Close()
		return client.Election("/jobs/leader").Run(ctx, "node-1", func(ctx context.Context, l *bramah.Leadership) error {
			return work(ctx, l.Sequencer())
		})
	})
}

func TestReadmeLock(t *testing.T) {
	guide(t, "/jobs/export#x", func(ctx context.Context, client *bramah.Client) error {
		return ignoreCancellation(func() error {
			lock, err := client.Lock(ctx, "/jobs/export")
			if err != nil {
				return err
			}
			defer lock.Unlock(ctx)
			return lock.Do(ctx, func(ctx context.Context) error { return work(ctx, lock.Sequencer()) })
		}())
	})
}

// The test cancels the context as soon as the work has begun.
func ignoreCancellation(err error) error {
	if err == context.Canceled {
		return nil
	}
	return err
}

func TestReadmeHooks(t *testing.T) {
	guide(t, "get_stat / ", func(ctx context.Context, _ *bramah.Client) error {
		config := cell.Config()
		config.Hooks.Call = func(ctx context.Context, call bramah.Call) (string, func(time.Duration, error)) {
			traceparent := "" // To trace the call, start a span here, and return its header.
			return traceparent, func(took time.Duration, err error) { log.Println(call.Operation, call.Path, took, err) }
		}
		client := Must(bramah.Connect(ctx, config))
		defer client.Close()
		return Err(client.Stat(ctx, "/"))
	})
}
