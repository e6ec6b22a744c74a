package bramah

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"bramah.example/bramah/internal/cells"
	"bramah.example/bramah/internal/pb"
	"bramah.example/bramah/internal/session"
)

// Lock is one acquisition of a node's lock. Do the protected work in [Lock.Do], and always call [Lock.Unlock].
//
// A process can be paused between checking its lock and acting on it. Where that matters, pass [Lock.Sequencer] to
// the protected resource.
type Lock struct {
	client    *Client
	handle    *session.Handle
	sequencer Sequencer
	trusted   atomic.Pointer[context.Context]
	released  atomic.Bool // By the application.
}

type lockSettings struct {
	shared, wait         bool
	mustExist, ephemeral bool
	whenOpening          bool // Whether a free lock is acquired by the call that opens it.
	delay                time.Duration
	admitted             *bool // If it is given, it is set once the cell has let the client open the node.
}

// LockOption changes how a lock is acquired.
type LockOption func(*lockSettings)

// Shared acquires the lock together with other shared holders, like the read lock of a [sync.RWMutex].
func Shared() LockOption { return func(s *lockSettings) { s.shared = true } }

// WithLockDelay keeps the lock unavailable for up to a minute if the holder's session expires or the lock is taken
// away, so that the holder's last requests can arrive before a new holder starts. Unlock of a held lock is never delayed.
func WithLockDelay(delay time.Duration) LockOption { return func(s *lockSettings) { s.delay = delay } }

// MustExist fails with [ErrNotFound] instead of creating a missing node.
func MustExist() LockOption { return func(s *lockSettings) { s.mustExist = true } }

// WithEphemeralFile creates a missing node as an ephemeral file, which the cell deletes once nobody holds the lock or
// waits for it. The directories that are created for it go once they are empty. Use it for locks on many different
// names, such as one for each order.
func WithEphemeralFile() LockOption { return func(s *lockSettings) { s.ephemeral = true } }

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
// The wait survives outages, also one in which it begins. It fails if the session expires while the client is in the
// queue. After any error, the client leaves the queue and releases the lock by itself; only the file may remain.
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
	settings.whenOpening = true
	handle, err := c.openForLocking(ctx, path, settings)
	if err != nil {
		return nil, err
	}
	if settings.admitted != nil {
		*settings.admitted = true
	}
	lock, err := c.acquire(ctx, handle, path, settings)
	if err != nil {
		handle.Discard()
	}
	if cells.Refused(err) { // The directory was mounted just after it was opened.
		return c.lock(ctx, path, settings)
	}
	return lock, err
}

// acquire leaves the handle open if it fails.
func (c *Client) acquire(ctx context.Context, handle *session.Handle, path string, settings lockSettings) (*Lock, error) {
	generation, err := handle.Acquire(ctx, settings.shared, settings.wait)
	if err != nil {
		return nil, err
	}
	path = c.router.SequencerPath(handle.Keeper(), path, handle.HasMoved)
	lock := &Lock{client: c, handle: handle, sequencer: Sequencer{path, handle.Instance, generation, settings.shared}}
	if err := lock.Revalidate(ctx); err != nil {
		return nil, err
	}
	return lock, nil
}

func (c *Client) openForLocking(ctx context.Context, path string, settings lockSettings) (*session.Handle, error) {
	if settings.delay < 0 || settings.delay > time.Minute {
		return nil, invalid("the lock-delay is %v, but must be from 0s to 60s", settings.delay)
	}
	open := func(create *pb.Creation) (*session.Handle, error) {
		return c.open(ctx, settings.wait, &pb.OpenNode{
			Path: path, Mode: &pb.Mode{Write: true}, Create: create, LockDelayMs: uint32(settings.delay.Milliseconds()),
			TryAcquire: settings.whenOpening, Shared: settings.shared,
		})
	}
	if settings.mustExist {
		return open(nil)
	}
	// Ephemeral directories come and go, so one round does not settle it.
	const rounds = 8
	file := &pb.Creation{Kind: pb.Kind_KIND_FILE, Parents: true, Ephemeral: settings.ephemeral, EphemeralParents: settings.ephemeral}
	for round := 0; ; round++ {
		if handle, err := open(file); session.Code(err) != pb.Failure_WRONG_KIND || round == rounds {
			return handle, err
		}
		// A directory or a counter has a lock too. If there is none, the obstacle is above the node.
		if handle, err := open(nil); session.Code(err) != pb.Failure_NOT_FOUND {
			return handle, err
		}
	}
}

// open opens a node for a caller that may be willing to wait through an outage.
func (c *Client) open(ctx context.Context, wait bool, request *pb.OpenNode) (*session.Handle, error) {
	attempt := func() (*session.Handle, error) { return c.router.Open(ctx, request) }
	if !wait {
		return attempt()
	}
	return outlastOutage(ctx, c, request.Path, attempt)
}

// Do runs work with a context that ends when ctx does, or as soon as the lock cannot be trusted. It returns the error
// of work. If the trust has ended meanwhile, the error also matches the reason, even if work returned nil.
// It does not release the lock.
//
// If an operator ends the session, the lock passes on only when work has returned or the lease has run out. If another
// session deletes the node, or an ACL change takes the lock away, a cell of version 6 waits up to a minute for work to
// return or for Unlock.
func (l *Lock) Do(ctx context.Context, work func(context.Context) error) error {
	distrust, err := l.do(ctx, work)
	if distrust == nil || errors.Is(err, distrust) {
		return err
	}
	return errors.Join(distrust, err)
}

// do also returns why the lock can no longer be trusted, unless work has released it.
func (l *Lock) do(ctx context.Context, work func(context.Context) error) (distrust, err error) {
	if !l.client.work.TryRLock() {
		return wrap("lock", l.sequencer.Path, ErrClosed), nil
	}
	defer l.client.work.RUnlock()
	defer l.handle.BeginWork()()
	bound, cancel := bind(ctx, l.Context())
	defer cancel()
	if bound.trusted.Err() != nil {
		return context.Cause(bound.trusted), nil
	}
	err = work(bound)
	if bound.trusted.Err() == nil || l.released.Load() {
		return nil, err
	}
	return context.Cause(bound.trusted), err
}

// Bind returns a copy of ctx that also ends as soon as the lock cannot be trusted, like [Lock.Context].
func (l *Lock) Bind(ctx context.Context) (context.Context, context.CancelFunc) {
	return bind(ctx, l.Context())
}

// Context returns a context that is cancelled as soon as the lock cannot be trusted. If the client is cut off from
// the cell, that happens before anybody else can get the lock. [context.Cause] then matches [ErrJeopardy],
// [ErrSessionExpired], [ErrLost], or [ErrClosed] after Unlock or [Client.Close].
//
// If the lock is taken away, it can pass on as soon as this context has ended. Only [Lock.Do] also waits for the work.
//
// Its Err and Done methods check the lease against the clock, so they are right even just after the process was
// paused. Contexts derived from it follow a moment later. It has the values of the context that acquired the lock,
// but not its deadline or cancellation. [Lock.Do] and [Lock.Bind] combine it with those.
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
// "defer lock.Unlock(ctx)" works even if ctx has been cancelled. Unlock then does not wait, and that is no error.
func (l *Lock) Unlock(ctx context.Context) error {
	ctx, cancel, _ := l.distrust(ctx)
	defer cancel()
	waits := ctx.Err() != context.Canceled
	err := l.handle.Close(ctx)
	if !waits && errors.Is(err, context.Canceled) {
		return nil
	}
	return wrap("unlock", l.sequencer.Path, err)
}

// UnlockAndDelete is like Unlock, but deletes the node, so that nobody else gets the lock. Waiters fail with [ErrLost].
// The lock must be exclusive. If the deletion fails, the lock is still released.
func (l *Lock) UnlockAndDelete(ctx context.Context) error {
	ctx, cancel, err := l.distrust(ctx)
	defer cancel()
	defer l.handle.Discard()
	if err == nil && l.sequencer.Shared {
		err = invalid("the lock is shared, so others may still use the node")
	} else if err == nil {
		_, err = l.handle.Do(ctx, &pb.OnHandle{Handle: l.handle.ID, Verb: &pb.OnHandle_Delete{Delete: &pb.Delete{}}})
	}
	return wrap("delete", l.sequencer.Path, err)
}

// distrust begins the release. It returns the context for the rest of it, and the reason if the lock was already gone.
func (l *Lock) distrust(ctx context.Context) (_ context.Context, _ context.CancelFunc, lost error) {
	live := ctx.Err() == nil
	if lost = l.handle.Distrust(); lost == nil {
		l.released.Store(true)
	}
	ctx.Value(checkKey{})
	if !live || ctx.Err() != context.Canceled {
		return ctx, func() {}, lost
	}
	// The context derives from the lock's own, so the release has cancelled it. That must not cut the release short.
	if deadline, limited := ctx.Deadline(); limited {
		ctx, cancel := context.WithDeadline(context.WithoutCancel(ctx), deadline)
		return ctx, cancel, lost
	}
	return context.WithoutCancel(ctx), func() {}, lost
}
