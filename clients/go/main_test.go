package bramah_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"log"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"

	"bramah.example/bramah"
	"bramah.example/bramah/bramahtest"
	. "bramah.example/bramah/internal/check"
)

// cell is shared by all tests, each of which works in a directory of its own.
var cell *bramahtest.Cell

// given describes the shared cell if "cargo xtask clients" has started it. clients/README.md explains the fields.
var given struct {
	Condition, Directory string
	Addresses            []string

	CAFile         string   `json:"ca_file"`
	CertFile       string   `json:"cert_file"`
	OwnerAddresses []string `json:"owner_addresses"`
}

func sharedCell() (*bramahtest.Cell, error) {
	description := os.Getenv("BRAMAH_TEST_CELL")
	if description == "" {
		return bramahtest.New()
	}
	if err := json.Unmarshal([]byte(description), &given); err != nil {
		return nil, err
	}
	return bramahtest.Attach(bramah.Config{Addresses: given.Addresses, CAFile: given.CAFile, CertFile: given.CertFile})
}

func skipIn(t *testing.T, condition, reason string) {
	t.Helper()
	if given.Condition == condition {
		t.Skip(reason)
	}
}

func TestMain(m *testing.M) {
	var err error
	if cell, err = sharedCell(); err != nil {
		log.Fatal(err)
	}
	defer cell.Close()
	m.Run()
}

var directories atomic.Int64

func setUp(t *testing.T) (ctx context.Context, client *bramah.Client, dir string) {
	t.Parallel()
	ctx, client, dir = Context(t), cell.Client(t), fmt.Sprint(given.Directory, "/test-", directories.Add(1))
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
	if config := cell.Config(); config.CAFile != "" {
		cmd.Env = append(cmd.Env, "BRAMAH_CA_FILE="+config.CAFile, "BRAMAH_CERT_FILE="+config.CertFile)
	}
	output, err := cmd.Output()
	OK(t, err)
	return string(output)
}

// expire ends the client's session from outside, and waits for the next one.
func expire(t *testing.T, client *bramah.Client) {
	t.Helper()
	if len(given.OwnerAddresses) > 0 {
		expireBehindMount(t, client)
	}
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

// expireBehindMount does the same in the cell that has the test's directory.
func expireBehindMount(t *testing.T, client *bramah.Client) {
	t.Helper()
	ctx := Context(t)
	session := func() bramah.SessionStatus {
		client.Txn().If(bramah.Exists(given.Directory)).Commit(ctx)
		return Must(client.SessionFor(ctx, given.Directory))
	}
	old := session().ID
	endSession(t, old)
	Eventually(t, func() bool {
		status := session()
		return status.ID != old && status.State == bramah.SessionHealthy
	})
}

// endSession ends a session of the cell that has the test's directory.
func endSession(t *testing.T, id uint64) {
	t.Helper()
	args := []string{"session", "end", fmt.Sprint(id)}
	if len(given.OwnerAddresses) > 0 {
		args = append(args, "--addresses", strings.Join(given.OwnerAddresses, ","))
	}
	command(t, args...)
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
