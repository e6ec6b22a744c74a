package session

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"google.golang.org/protobuf/proto"

	"bramah.example/bramah/internal/pb"
)

const cleanupRetry = time.Second

var errDeleted = lostBecause("the node was deleted")

func lostBecause(reason string) error { return fmt.Errorf("%w: %s", ErrLost, reason) }

// Handle is an open node. It acquires its lock at most once, so no report can be about an earlier acquisition.
type Handle struct {
	ID, Instance uint64
	Created      bool
	HasMoved     bool // The node has come from another cell, so its sequencers name no cell.

	path    string
	keeper  *Keeper
	session *session
	changed chan struct{}
	gone    chan struct{} // It is closed when err is set.
	err     error

	place      pb.HandleState_Place // WAITING or HOLDING, once the cell has said so.
	generation uint64
	embargo    *pb.Embargo // Why the lock was withheld when the handle last asked for it.
	askedAt    time.Time
	doubtful   bool // Reports may have been lost since the last question about the lock was sent.
	verifying  bool
	trust      *trust // It is nil while the lock cannot be trusted.
	working    int    // See BeginWork.

	basis      *Handle // See DependOn.
	dependents []*Handle

	closed   chan struct{} // It is nil until closing begins.
	closeErr error
}

// Open opens a node. If it fails, no handle stays open in the cell.
func (k *Keeper) Open(ctx context.Context, open *pb.OpenNode) (*Handle, error) {
	k.mu.Lock()
	session, misses := k.session, k.session.misses
	k.mu.Unlock()
	c := k.call(ctx, nil, open)
	generation := c.outcome.GetNodeOpened().GetLockGeneration()
	if c.err != nil || generation == 0 || c.handle.adopt(generation, session, misses) {
		return c.handle, c.err
	}
	_ = c.handle.Close(ctx) // If that fails, it goes on in the background.
	open = proto.CloneOf(open)
	open.TryAcquire = false
	return k.Open(ctx, open)
}

// adopt accepts the lock that came with the handle, unless its loss may have been missed since the handle was asked for.
func (h *Handle) adopt(generation uint64, asked *session, misses uint64) bool {
	h.keeper.mu.Lock()
	defer h.keeper.mu.Unlock()
	if h.session != asked || asked.misses != misses {
		return false
	}
	h.place, h.generation = pb.HandleState_HOLDING, generation
	return true
}

func (k *Keeper) newHandle(path string, opened *pb.NodeOpened) *Handle {
	h := &Handle{
		ID: opened.Handle, Instance: opened.Instance, Created: opened.Created, HasMoved: opened.HasMoved,
		path: path, keeper: k, session: k.session, changed: make(chan struct{}), gone: make(chan struct{}),
	}
	// A cell that was rolled back gives a number out again, and the earlier handle would never hear of its loss.
	if earlier := k.session.handles[h.ID]; earlier != nil {
		earlier.lose(lostBecause("the cell was rolled back"))
		earlier.closed = earlier.gone // Its number now means the new handle.
	}
	k.session.handles[h.ID] = h
	if k.session.ended != nil {
		h.lose(k.session.ended)
	}
	return h
}

// Do runs an operation in the handle's session, and in no later one.
func (h *Handle) Do(ctx context.Context, message proto.Message) (*pb.Outcome, error) {
	c := h.keeper.call(ctx, h, message)
	return c.outcome, c.err
}

// Keeper returns the Keeper that opened the handle.
func (h *Handle) Keeper() *Keeper { return h.keeper }

// Gone is closed when the handle has become useless.
func (h *Handle) Gone() <-chan struct{} { return h.gone }

func (h *Handle) lose(reason error) {
	if h.err == nil {
		h.err = reason
		h.distrust(reason)
		delete(h.session.handles, h.ID)
		close(h.gone)
		broadcast(&h.changed)
	}
}

func (k *Keeper) loseHandles(reason error) {
	for _, h := range k.session.handles {
		h.lose(reason)
	}
}

// Discard closes the handle in the background, which also releases its lock or its place in the queue.
func (h *Handle) Discard() {
	h.keeper.mu.Lock()
	defer h.keeper.mu.Unlock()
	h.close()
}

// Close is like Discard, but waits for the cell. If the handle had already been lost, it returns the reason.
func (h *Handle) Close(ctx context.Context) error {
	h.Discard()
	ctx, cancel := h.keeper.WithTimeout(ctx)
	defer cancel()
	if h.err != ErrClosed {
		return h.err
	}
	select {
	case <-h.closed:
		return h.closeErr
	case <-ctx.Done():
		return Unconfirmed(ctx.Err())
	}
}

// Distrust ends the use of the handle and the trust in its lock, but leaves it open in the cell for a last call.
// If the handle had already been lost or closed, it returns the reason.
func (h *Handle) Distrust() error {
	h.keeper.mu.Lock()
	defer h.keeper.mu.Unlock()
	lost := h.err
	h.lose(ErrClosed)
	return lost
}

// Unconfirmed is the error of a caller that stopped waiting for a clean-up.
func Unconfirmed(cause error) error {
	err := Errorf(pb.Failure_CODE_UNSPECIFIED, "%w; the client keeps trying in the background", cause)
	err.MayHaveBeenDone = true
	return err
}

func (h *Handle) close() {
	k := h.keeper
	if h.closed != nil {
		return
	}
	h.lose(ErrClosed)
	h.closed = make(chan struct{})
	if k.closed || h.session.ended != nil {
		close(h.closed)
		return
	}
	k.tasks.Go(func() {
		defer close(h.closed)
		_, err := k.insist(h, &pb.CloseHandles{Handles: []uint64{h.ID}})
		k.mu.Lock()
		defer k.mu.Unlock()
		if h.closeErr = err; err != nil && !k.closed && h.session.ended == nil {
			k.log(slog.LevelError, "cannot close a handle", "reason", describe(err))
		}
	})
}

// insist repeats an idempotent operation until it has an outcome or the session ends. It runs without the mutex.
func (k *Keeper) insist(on *Handle, message proto.Message) (*pb.Outcome, error) {
	for {
		c := k.call(k.ctx, on, message)
		if !worthRepeating(c.err) || !Sleep(k.ctx, cleanupRetry) {
			return c.outcome, c.err
		}
	}
}

func worthRepeating(err error) bool {
	return inconclusive(Code(err)) && Code(err) != pb.Failure_SESSION_EXPIRED
}

// closeAgain closes the listed handles that this client has closed. A cell that was rolled back has them again.
func (k *Keeper) closeAgain(states []*pb.HandleState) {
	for _, state := range states {
		if k.session.handles[state.Handle] == nil && !k.closed {
			h := &Handle{keeper: k, session: k.session, ID: state.Handle}
			k.tasks.Go(func() { _, _ = k.insist(h, &pb.CloseHandles{Handles: []uint64{h.ID}}) })
		}
	}
}

// onHandles applies reports. A complete list replaces reports that were dropped, so whatever it omits is in doubt.
func (k *Keeper) onHandles(states []*pb.HandleState, complete bool) {
	listed := map[uint64]pb.HandleState_Place{}
	for _, state := range states {
		h := k.session.handles[state.Handle]
		if h == nil {
			if state.Place == pb.HandleState_LOST || state.Place == pb.HandleState_CLOSED {
				k.session.misses++
			}
			continue
		}
		listed[h.ID] = state.Place
		switch state.Place {
		case pb.HandleState_HOLDING:
			h.place, h.generation = state.Place, state.LockGeneration
			broadcast(&h.changed)
		case pb.HandleState_LOST:
			h.revoke(errDeleted)
		case pb.HandleState_CLOSED:
			h.revoke(lostBecause("an ACL no longer allows this client to use the node, or it was switched to another cell"))
		}
	}
	if complete {
		k.session.misses++
		for _, h := range k.session.handles {
			if place, ok := listed[h.ID]; !ok || place != h.place {
				h.doubt()
			}
		}
	}
}

// revoke ends the trust at once. Closing the handle lets the lock pass on, so that waits for the application's work.
func (h *Handle) revoke(reason error) {
	for _, dependent := range h.dependents {
		dependent.revoke(reason)
	}
	h.lose(reason)
	if h.working == 0 {
		h.close()
	}
}

// DependOn makes the loss of basis a loss of this handle too.
func (h *Handle) DependOn(basis *Handle) {
	k := h.keeper
	if basis.keeper == k {
		k.mu.Lock()
		defer k.mu.Unlock()
		h.basis, basis.dependents = basis, append(basis.dependents, h)
		if basis.err != nil {
			h.revoke(basis.err)
		}
		return
	}
	go func() { // A mount can spread the children of a directory over several cells.
		select {
		case <-h.gone:
		case <-basis.gone:
			k.mu.Lock()
			defer k.mu.Unlock()
			if errors.Is(basis.err, ErrLost) {
				h.revoke(basis.err)
			} else if basis.err != ErrClosed {
				h.revoke(lostBecause(describe(basis.err)))
			}
		}
	}()
}
