package bramah

import (
	"bytes"
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"bramah.example/bramah/internal/cells"
	"bramah.example/bramah/internal/pb"
	"bramah.example/bramah/internal/session"
)

// Ephemeral is a file that exists only while its owner is alive. It is safe for concurrent use.
type Ephemeral struct {
	client   *Client
	lifetime context.Context
	end      context.CancelCauseFunc
	updates  chan update
	problem  atomic.Pointer[error]
	keeper   atomic.Pointer[session.Keeper] // Of the cell that last had the file.
	removed  chan struct{}

	// These belong to the goroutine that maintains the file.
	claim     claim
	watch     *cells.Watch
	removeErr error
}

type update struct {
	ctx      context.Context
	contents []byte
	result   chan error
}

// Ephemeral creates an ephemeral file, with its parents, and maintains it until it or the client is closed. The client
// creates the file again if its session expires or somebody deletes the file.
//
// An existing ephemeral file is taken over, so that a restarted process gets its name back at once. If the previous
// owner is alive, it waits until the name is free again. A permanent file causes [ErrAlreadyExists].
func (c *Client) Ephemeral(ctx context.Context, path string, contents []byte) (*Ephemeral, error) {
	return c.startEphemeral(ctx, claim{router: c.router, path: path, contents: bytes.Clone(contents)})
}

// CreateEphemeral is like [Client.Ephemeral], but never takes over a file: if the name is in use, it fails with
// [ErrAlreadyExists].
func (c *Client) CreateEphemeral(ctx context.Context, path string, contents []byte) (*Ephemeral, error) {
	return c.startEphemeral(ctx, claim{router: c.router, path: path, contents: bytes.Clone(contents), mustCreate: true})
}

func (c *Client) startEphemeral(ctx context.Context, claim claim) (*Ephemeral, error) {
	e := &Ephemeral{client: c, claim: claim, updates: make(chan update), removed: make(chan struct{})}
	e.lifetime, e.end = context.WithCancelCause(c.lifetime)
	if err := e.check(ctx); err != nil {
		e.end(err)
		e.cleanUp()
		return nil, wrap("create", claim.path, err)
	}
	e.problem.Store(new(error))
	go e.maintain()
	return e, nil
}

// check makes sure that the watch runs, and then that the file exists, so that no later change goes unnoticed.
func (e *Ephemeral) check(ctx context.Context) (err error) {
	if e.watch != nil {
		if _, ended := e.watch.Take(); ended != nil {
			e.watch = nil
		}
	}
	if e.watch == nil {
		if e.watch, err = e.client.startWatch(ctx, e.claim.path, WithKinds(EventWritten, EventDeleted)); err != nil {
			return err
		}
	}
	if err = e.claim.ensure(ctx); e.claim.isFinal(err) {
		e.end(err)
	} else if err == nil {
		e.keeper.Store(e.claim.handle.Keeper())
	}
	return err
}

func (e *Ephemeral) maintain() {
	defer e.cleanUp()
	for failures := 0; e.awaitChange(failures); {
		err := e.check(e.lifetime)
		if context.Cause(e.lifetime) == ErrClosed {
			return
		}
		if previous := *e.problem.Swap(&err); err != nil && previous == nil {
			e.client.logger.Warn("bramah: cannot maintain an ephemeral file", "path", e.claim.path, "reason", err)
		}
		// A replaced file needs no polling, because the watch reports its deletion.
		if failures++; err == nil || err == errReplaced {
			failures = 0
		}
	}
}

// awaitChange returns when the file needs a check. It returns false when the file is no longer to be maintained.
func (e *Ephemeral) awaitChange(failures int) bool {
	var retry <-chan time.Time
	var changed, gone <-chan struct{}
	if failures > 0 {
		retry = time.After(backgroundPause(failures))
	} else if changed = e.watch.Ready(); e.claim.handle != nil {
		gone = e.claim.handle.Gone()
	}
	select {
	case u := <-e.updates:
		err := e.check(u.ctx)
		if err == nil {
			err = e.claim.write(u.ctx, e.claim.generation, u.contents)
		}
		u.result <- err
	case <-retry:
	case <-changed:
	case <-gone:
	case <-e.lifetime.Done():
	}
	return e.lifetime.Err() == nil
}

func (e *Ephemeral) cleanUp() {
	if e.watch != nil {
		e.watch.Close()
	}
	e.removeErr = e.claim.remove(context.Background())
	close(e.removed)
}

// Update replaces the contents. It fails with [ErrLost] if another client has taken over the file.
func (e *Ephemeral) Update(ctx context.Context, contents []byte) error {
	ctx, cancel := e.client.keeper.WithTimeout(ctx)
	defer cancel()
	u := update{ctx, bytes.Clone(contents), make(chan error, 1)}
	var err error
	select {
	case e.updates <- u:
		err = <-u.result
	case <-e.lifetime.Done():
		err = context.Cause(e.lifetime)
	case <-ctx.Done():
		err = session.Errorf(pb.Failure_CODE_UNSPECIFIED, "%w", ctx.Err())
	}
	return wrap("update", e.claim.path, err)
}

// Err returns nil if the file is in place as far as the client knows, and otherwise the reason why it may not be.
func (e *Ephemeral) Err() error {
	err := cmp.Or(context.Cause(e.lifetime), e.keeper.Load().Status().Err, *e.problem.Load())
	return wrap("maintain", e.claim.path, err)
}

// Close removes the file, unless another client has taken it over. As with [Lock.Unlock], the context limits only the
// wait for the cell's confirmation.
func (e *Ephemeral) Close(ctx context.Context) error {
	e.end(ErrClosed)
	select {
	case <-e.removed:
		return wrap("remove", e.claim.path, e.removeErr)
	case <-ctx.Done():
		return wrap("remove", e.claim.path, session.Unconfirmed(ctx.Err()))
	}
}
