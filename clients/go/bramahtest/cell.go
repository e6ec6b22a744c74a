// Package bramahtest starts a real Bramah cell for a test.
//
//	func TestVisits(t *testing.T) {
//		client := bramahtest.Start(t).Client(t)
//		...
//	}
//
// Each replica is a process on free loopback ports, with its data in a temporary folder. The program is the one that
// the environment variable BRAMAH_PROGRAM names, or else "bramah" on the PATH.
package bramahtest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"bramah.example/bramah"
)

// patience bounds each wait. It is generous, because tests often run on overloaded machines.
const patience = time.Minute

const pollInterval = 20 * time.Millisecond

// Cell is a running cell. Parallel tests may share it, as long as only one of them kills and restarts replicas.
type Cell struct {
	settings
	folder   string
	replicas []*replica
}

type settings struct {
	name     string
	size     int
	flags    []string
	template bramah.Config
	closed   bool
}

// Option changes how a cell is started.
type Option func(*settings)

// WithReplicas sets the number of replicas, from 1 to 7. The default is 1.
func WithReplicas(count int) Option { return func(s *settings) { s.size = count } }

// WithName sets the name of the cell, as in /ls/<name>. The default is a unique one.
func WithName(name string) Option { return func(s *settings) { s.name = name } }

// WithFlags passes further flags to each "bramah server".
func WithFlags(flags ...string) Option {
	return func(s *settings) { s.flags = append(s.flags, flags...) }
}

// WithConfig sets the configuration of the cell's clients, except for the addresses. Use it if the flags enable TLS
// or require an identity.
func WithConfig(config bramah.Config) Option { return func(s *settings) { s.template = config } }

// Program returns the path of the bramah program.
func Program() (string, error) {
	path, err := exec.LookPath(cmp.Or(os.Getenv("BRAMAH_PROGRAM"), "bramah"))
	if err != nil {
		return "", fmt.Errorf("bramahtest: put bramah on the PATH, or set BRAMAH_PROGRAM to its path: %w", err)
	}
	return path, nil
}

// Start starts a cell and waits until it serves. The cell stops when the test ends. If the test has failed, the end of
// each replica's log is added to its output.
func Start(t testing.TB, options ...Option) *Cell {
	t.Helper()
	cell, err := New(options...)
	check(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			for _, replica := range cell.replicas {
				t.Logf("log of %s:\n%s", replica.address, replica.logTail())
			}
		}
		check(t, cell.Close())
	})
	return cell
}

// New is like [Start] for TestMain, where it lets all tests of a package share a cell. The caller must call Close.
func New(options ...Option) (*Cell, error) {
	chosen := settings{size: 1}
	for _, option := range options {
		option(&chosen)
	}
	if chosen.size < 1 || chosen.size > 7 {
		return nil, fmt.Errorf("bramahtest: a cell has 1 to 7 replicas, not %d", chosen.size)
	}
	// Another process may take a port between our choice and the replica's start.
	const attempts = 5
	for attempt := 1; ; attempt++ {
		cell := &Cell{settings: chosen}
		err := cell.start()
		if err == nil {
			return cell, nil
		}
		if err = errors.Join(err, cell.Close()); !errors.Is(err, errExited) || attempt == attempts {
			return nil, err
		}
	}
}

// Attach is like [New] for a cell that runs already, and that the configuration leads to. Its replicas belong to
// somebody else, so Kill, Restart and Leader do not apply, and Close leaves it running.
func Attach(config bramah.Config) (*Cell, error) {
	cell := &Cell{settings: settings{template: config}}
	client, err := bramah.Connect(context.Background(), cell.Config())
	if err != nil {
		return nil, err
	}
	defer client.Close()
	cell.name = client.Session().Cell
	return cell, nil
}

func (c *Cell) start() (err error) {
	if c.folder, err = os.MkdirTemp("", "bramahtest-"); err != nil {
		return err
	}
	// A unique name tells this cell from another test's cell that got the same port.
	c.name = cmp.Or(c.name, filepath.Base(c.folder))
	if c.closed {
		if err := c.appointAdministrator(); err != nil {
			return err
		}
	}
	if c.replicas, err = planReplicas(c.folder, c.settings); err != nil {
		return err
	}
	return c.run(c.replicas, "--bootstrap")
}

// run starts replicas, and waits until each of them serves or one exits.
func (c *Cell) run(replicas []*replica, flags ...string) error {
	ctx, exited := context.WithCancelCause(context.Background())
	defer exited(nil)
	for _, replica := range replicas {
		if err := replica.start(flags, exited); err != nil {
			return err
		}
	}
	for _, replica := range replicas {
		if _, err := c.leaderKnownAt(ctx, replica); err != nil {
			return cmp.Or(context.Cause(ctx), err)
		}
	}
	return nil
}

// leaderKnownAt opens a session at one replica, which succeeds once that replica has a working leader.
func (c *Cell) leaderKnownAt(ctx context.Context, replica *replica) (string, error) {
	config := c.Config()
	config.Addresses, config.FixedAddresses = []string{replica.address}, true
	config.Logger = slog.New(slog.DiscardHandler)
	client, err := bramah.Connect(ctx, config)
	if err != nil {
		return "", err
	}
	defer client.Close()
	if client.Session().Cell != c.name {
		return "", fmt.Errorf("%w: another cell has its address %s", errExited, replica.address)
	}
	return client.Session().Leader, c.awaitFeatures(ctx, client)
}

// awaitFeatures waits until a new cell has raised its version, which it does shortly after its first election.
// Until then it refuses caches.
func (c *Cell) awaitFeatures(ctx context.Context, client *bramah.Client) (err error) {
	held := slices.ContainsFunc(c.flags, func(flag string) bool { return strings.HasPrefix(flag, "--hold-version") })
	for deadline := time.Now().Add(patience); !held && time.Now().Before(deadline); time.Sleep(pollInterval) {
		if _, err = client.Cache(ctx, "/"+c.name); !errors.Is(err, bramah.ErrInvalidArgument) {
			return nil
		}
	}
	return err
}

// Name returns the name of the cell.
func (c *Cell) Name() string { return c.name }

// Addresses returns the client addresses of the replicas. Kill, Restart and Leader use indexes into this list.
func (c *Cell) Addresses() []string {
	if c.replicas == nil {
		return slices.Clone(c.template.Addresses)
	}
	var addresses []string
	for _, replica := range c.replicas {
		addresses = append(addresses, replica.address)
	}
	return addresses
}

// Config returns a configuration for [bramah.Connect]. Its lease and timeout default to a minute, so that a stalled
// machine does not fail the test.
func (c *Cell) Config() bramah.Config {
	config := c.template
	config.Addresses = c.Addresses()
	config.Lease, config.Timeout = cmp.Or(config.Lease, patience), cmp.Or(config.Timeout, patience)
	return config
}

// Client returns a client with a session of its own. It logs to the test's output, and is closed when the test ends.
func (c *Cell) Client(t testing.TB) *bramah.Client {
	t.Helper()
	config := c.Config()
	config.Logger = cmp.Or(config.Logger, slog.New(slog.NewTextHandler(t.Output(), nil)))
	client, err := bramah.Connect(t.Context(), config)
	check(t, err)
	t.Cleanup(func() {
		if err := client.Close(); err != nil {
			t.Log(err)
		}
	})
	return client
}

// Leader waits until a running replica leads the cell, and returns its index.
func (c *Cell) Leader(t testing.TB) int {
	t.Helper()
	for deadline := time.Now().Add(patience); time.Now().Before(deadline); time.Sleep(pollInterval) {
		for index, replica := range c.replicas {
			if !replica.running() {
				continue
			}
			leader, err := c.leaderKnownAt(t.Context(), replica)
			check(t, err)
			if leader == replica.address {
				return index
			}
		}
	}
	t.Fatal("bramahtest: no running replica leads the cell")
	return 0
}

// Kill ends a replica at once, as in a crash. Its data stays.
func (c *Cell) Kill(index int) { c.replicas[index].kill() }

// Restart starts replicas again at their old addresses, and waits until they serve. It first kills those that still
// run. Name enough replicas to give the cell a majority.
func (c *Cell) Restart(t testing.TB, indexes ...int) {
	t.Helper()
	var replicas []*replica
	for _, index := range indexes {
		c.Kill(index)
		replicas = append(replicas, c.replicas[index])
	}
	check(t, c.run(replicas))
}

// Close kills the replicas and deletes their data.
func (c *Cell) Close() error {
	for _, replica := range c.replicas {
		replica.kill()
	}
	return os.RemoveAll(c.folder)
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
