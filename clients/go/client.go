package bramah

import (
	"context"
	"iter"
	"log/slog"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"bramah.example/bramah/internal/cells"
	"bramah.example/bramah/internal/pb"
	"bramah.example/bramah/internal/session"
)

// Client has one session with a cell, and opens a new one if that expires. It is safe for concurrent use, and sends
// concurrent calls together. It opens a session in another cell when a name or a mount first leads there.
type Client struct {
	keeper   *session.Keeper // Of the cell to which the client connected.
	router   *cells.Router
	cell     string
	logger   *slog.Logger
	lifetime context.Context // It ends, with the cause ErrClosed, when the client is closed.
	close    func() error
	work     sync.RWMutex // Work under a lock shares it, and the end of the sessions takes it for good.
}

// Connect opens a session. It keeps trying while the cell is unreachable, until the context's deadline or else for
// the configured Timeout, unless WaitForCell is set. It fails at once if all replicas refuse the credentials.
func Connect(ctx context.Context, config Config) (*Client, error) {
	resolved, err := config.resolve()
	if err != nil {
		return nil, wrap("connect", "", err)
	}
	resolved.WaitForCell = config.WaitForCell // Sessions in other cells keep their timeout.
	keeper, err := session.Connect(ctx, resolved)
	if err != nil {
		return nil, wrap("connect", "", err)
	}
	lifetime, end := context.WithCancelCause(context.Background())
	c := &Client{keeper: keeper, cell: keeper.Status().Cell, logger: resolved.Logger, lifetime: lifetime}
	// The caller may change its own.
	config.TLS, config.Addresses, config.DialOptions = config.TLS.Clone(), slices.Clone(config.Addresses), slices.Clone(config.DialOptions)
	c.router = cells.New(keeper, resolved, config.resolveOther)
	c.close = sync.OnceValue(func() error { return wrap("close", "", c.closeAfterWork(resolved.Timeout, end)) })
	return c, nil
}

// Close ends all sessions, which releases their locks and removes their ephemeral files. Pending and later calls fail
// with [ErrClosed]. Close waits up to 5 s for the cell, and may be called more than once.
//
// The contexts of all locks end at once, but the sessions last until the work in [Lock.Do] and [Election.Run] has
// returned, and calls work until then. If that takes longer than the configured Timeout, Close returns an error. The
// sessions then end after the work, or with their leases if the process exits.
func (c *Client) Close() error { return c.close() }

func (c *Client) closeAfterWork(patience time.Duration, end context.CancelCauseFunc) error {
	c.router.BeginClose()
	finish := func() error {
		end(ErrClosed)
		return c.router.Close()
	}
	if c.work.TryLock() {
		return finish()
	}
	result := make(chan error, 1)
	go func() {
		c.work.Lock()
		result <- finish()
	}()
	select {
	case err := <-result:
		return err
	case <-time.After(patience):
		return session.Errorf(pb.Failure_DEADLINE_EXCEEDED, "work under a lock still runs, so the session stays until it has returned")
	}
}

func (c *Client) do(ctx context.Context, op, path string, message proto.Message) (*pb.Outcome, error) {
	outcome, err := c.router.Do(ctx, message)
	return outcome, wrap(op, path, err)
}

// SessionState is the client's view of its session.
type SessionState string

const (
	// SessionHealthy means that the session is certainly alive.
	SessionHealthy = SessionState(session.Healthy)
	// SessionJeopardy means that the lease has run out without an answer from the cell. Locks cannot be trusted, and
	// calls wait. If the same session becomes healthy again, nothing was lost.
	SessionJeopardy = SessionState(session.Jeopardy)
	// SessionExpired means that the session's locks are lost. The client is opening a new session, in which its
	// watches, caches, ephemeral files and registrations continue.
	SessionExpired = SessionState(session.Expired)
	// SessionClosed means that the client was closed.
	SessionClosed = SessionState(session.Closed)
)

// SessionStatus describes the session at one moment.
type SessionStatus struct {
	State   SessionState
	Err     error  // Why the session is not healthy.
	ID      uint64 // As in "bramah session ls".
	Cell    string // The name of the cell.
	Replica string // The address to which the client is connected, if any.
	Leader  string // The address of the cell's last known leader, if any.
}

func statusOf(s session.Status) SessionStatus {
	return SessionStatus{SessionState(s.State), wrap("session", "", s.Err), s.ID, s.Cell, s.Replica, s.Leader}
}

// Session returns the status of the session, without contacting the cell.
func (c *Client) Session() SessionStatus { return statusOf(c.keeper.Status()) }

// SessionFor returns the status of the session in the cell that owns path, and opens that session if necessary.
// A client learns of a mount when it first uses it, so call this after another call on the path.
func (c *Client) SessionFor(ctx context.Context, path string) (status SessionStatus, err error) {
	err = c.router.At(ctx, path, func(_ context.Context, k *session.Keeper, _ string) error {
		status = statusOf(k.Status())
		return nil
	})
	return status, wrap("find session for", path, err)
}

// WatchSession yields the current state of the session and then each change, ending with [SessionClosed].
// A loop that falls more than 64 changes behind misses the oldest.
func (c *Client) WatchSession(ctx context.Context) iter.Seq[SessionStatus] {
	return func(yield func(SessionStatus) bool) {
		c.keeper.Statuses(ctx)(func(status session.Status) bool { return yield(statusOf(status)) })
	}
}
