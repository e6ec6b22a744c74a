package bramah

import (
	"context"
	"sync/atomic"
	"time"

	"bramah.example/bramah/internal/cells"
	"bramah.example/bramah/internal/pb"
	"bramah.example/bramah/internal/session"
)

// Lock is one acquisition of a node's lock. Do the protected work under [Lock.Context], and always call [Lock.Unlock].
//
// A process can be paused between checking its lock and acting on it. Where that matters, pass [Lock.Sequencer] to
// the protected resource.
type Lock struct {
	handle    *session.Handle
	sequencer Sequencer
	trusted   atomic.Pointer[context.Context]
}

type lockSettings struct {
	shared, wait bool
	delay        time.Duration
}

// LockOption changes how a lock is acquired.
type LockOption func(*lockSettings)

// Shared acquires the lock together with other shared holders, like the read lock of a [sync.RWMutex].
func Shared() LockOption { return func(s *lockSettings) { s.shared = true } }

// WithLockDelay keeps the lock unavailable for up to a minute if the holder's session expires, so that the holder's
// last requests can arrive before a new holder starts. Unlock is never delayed.
func WithLockDelay(delay time.Duration) LockOption { return func(s *lockSettings) { s.delay = delay } }

func lockSettingsOf(wait bool, options []LockOption) lockSettings {
	settings := lockSettings{wait: wait}
	for _, option := range options {
		option(&settings)
	}
	return settings
}

// Lock waits for the lock of a node. Waiters get it in the order of their requests. The lock is not reentrant, so it
// also excludes other goroutines of the same client. A missing node is created as an empty file, with its parents.
//
// The wait survives lost connections and leader changes, and fails if the session expires. After any error, the client
// leaves the queue and releases the lock by itself; only the file may remain.
func (c *Client) Lock(ctx context.Context, path string, options ...LockOption) (*Lock, error) {
	lock, err := c.lock(ctx, path, lockSettingsOf(true, options))
	return lock, wrap("lock", path, err)
}

// TryLock is like [Client.Lock], but fails with [ErrLockHeld] instead of waiting.
func (c *Client) TryLock(ctx context.Context, path string, options ...LockOption) (*Lock, error) {
	ctx, cancel := c.keeper.WithTimeout(ctx)
	defer cancel()
	lock, err := c.lock(ctx, path, lockSettingsOf(false, options))
	return lock, wrap("lock", path, err)
}

func (c *Client) lock(ctx context.Context, path string, settings lockSettings) (*Lock, error) {
	handle, err := c.openForLocking(ctx, path, settings.delay)
	if err != nil {
		return nil, err
	}
	generation, err := handle.Acquire(ctx, settings.shared, settings.wait)
	if cells.Refused(err) { // The directory was mounted just after it was opened.
		handle.Discard()
		return c.lock(ctx, path, settings)
	}
	path = c.router.SequencerPath(handle, path)
	lock := &Lock{handle: handle, sequencer: Sequencer{path, handle.Instance, generation, settings.shared}}
	if err == nil {
		err = lock.Revalidate(ctx)
	}
	if err != nil {
		handle.Discard()
		return nil, err
	}
	return lock, nil
}

func (c *Client) openForLocking(ctx context.Context, path string, delay time.Duration) (*session.Handle, error) {
	if delay < 0 || delay > time.Minute {
		return nil, invalid("the lock-delay is %v, but must be from 0s to 60s", delay)
	}
	open := func(create *pb.Creation) (*session.Handle, error) {
		return c.router.Open(ctx, &pb.OpenNode{
			Path: path, Mode: &pb.Mode{Write: true}, Create: create, LockDelayMs: uint32(delay.Milliseconds()),
		})
	}
	handle, err := open(&pb.Creation{Kind: pb.Kind_KIND_FILE, Parents: true})
	if session.Code(err) == pb.Failure_WRONG_KIND {
		return open(nil)
	}
	return handle, err
}

// Context returns a context that is cancelled as soon as the lock cannot be trusted. If the client is cut off from
// the cell, that happens before anybody else can get the lock. [context.Cause] then matches [ErrJeopardy],
// [ErrSessionExpired], [ErrLost], or [ErrClosed] after Unlock.
//
// If somebody deletes the node or runs "bramah session end", the cell does not wait for this context to end.
//
// Its Err and Done methods check the lease against the clock, so they are right even just after the process was
// paused. Contexts derived from it follow a moment later. It has the values of the context that acquired the lock,
// but not its deadline or cancellation.
func (l *Lock) Context() context.Context { return *l.trusted.Load() }

// Revalidate waits until jeopardy is over. If it returns nil, the lock was held throughout, and [Lock.Context] returns
// a live context again. If the lock was lost, it returns the reason.
func (l *Lock) Revalidate(ctx context.Context) error {
	explain := func(reason error) error { return wrap("lock", l.sequencer.Path, reason) }
	trusted, err := l.handle.Trust(ctx, explain)
	if err == nil {
		l.trusted.Store(&trusted)
	}
	return explain(err)
}

// Sequencer returns the fencing token of this acquisition.
func (l *Lock) Sequencer() Sequencer { return l.sequencer }

// Unlock cancels the lock's context and releases the lock. If the client knows that the lock was lost, it returns the
// reason. Calling it again is harmless.
//
// The context limits only the wait for the cell's confirmation. The release continues in the background, so
// "defer lock.Unlock(ctx)" works even if ctx has been cancelled.
func (l *Lock) Unlock(ctx context.Context) error {
	live := ctx.Err() == nil
	l.handle.Discard()
	if live && ctx.Err() == context.Canceled {
		// The context derives from the lock's own, so the release has cancelled it. That must not cut the wait short.
		deadline, limited := ctx.Deadline()
		if ctx = context.WithoutCancel(ctx); limited {
			var cancel context.CancelFunc
			ctx, cancel = context.WithDeadline(ctx, deadline)
			defer cancel()
		}
	}
	return wrap("unlock", l.sequencer.Path, l.handle.Close(ctx))
}
