package bramah_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"log"
	"os/exec"
	"sync/atomic"
	"testing"

	"bramah.example/bramah"
	"bramah.example/bramah/bramahtest"
	. "bramah.example/bramah/internal/check"
)

// cell is shared by all tests, each of which works in a directory of its own.
var cell *bramahtest.Cell

func TestMain(m *testing.M) {
	var err error
	if cell, err = bramahtest.New(); err != nil {
		log.Fatal(err)
	}
	defer cell.Close()
	m.Run()
}

var directories atomic.Int64

func setUp(t *testing.T) (ctx context.Context, client *bramah.Client, dir string) {
	t.Parallel()
	ctx, client, dir = Context(t), cell.Client(t), fmt.Sprint("/test-", directories.Add(1))
	OK(t, client.Mkdir(ctx, dir))
	return ctx, client, dir
}

// command runs the command line against the shared cell.
func command(t *testing.T, args ...string) string {
	t.Helper()
	return commandIn(t, cell, args...)
}

func commandIn(t *testing.T, cell *bramahtest.Cell, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(Context(t), Must(bramahtest.Program()), append([]string{"--timeout", "60s"}, args...)...)
	cmd.Env, cmd.Stderr = []string{"BRAMAH_ADDRESSES=" + cell.Addresses()[0]}, t.Output()
	output, err := cmd.Output()
	OK(t, err)
	return string(output)
}

// expire ends the client's session from outside, and waits for the next one.
func expire(t *testing.T, client *bramah.Client) {
	t.Helper()
	old := client.Session().ID
	command(t, "session", "end", fmt.Sprint(old))
	client.Txn().Commit(t.Context()) // The client learns of it from its next command or KeepAlive.
	for status := range client.WatchSession(Context(t)) {
		if status.ID != old && status.State == bramah.SessionHealthy {
			return
		}
	}
	t.Fatal("the client opened no new session")
}

func awaitContents(t *testing.T, client *bramah.Client, path, want string) {
	t.Helper()
	Until(t, client.WatchFile(Context(t), path), func(file bramah.File) bool { return string(file.Contents) == want })
}

// pull returns a function that waits for the next value of a sequence.
func pull[T any](t *testing.T, values iter.Seq2[T, error]) func() T {
	next, stop := iter.Pull2(values)
	t.Cleanup(stop)
	return func() T {
		t.Helper()
		value, err, more := next()
		OK(t, err)
		Equal(t, more, true)
		return value
	}
}

func details(err error) *bramah.Error {
	failure, _ := errors.AsType[*bramah.Error](err)
	return failure
}

func cancelled() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}
