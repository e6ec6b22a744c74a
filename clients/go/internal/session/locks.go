package session

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"bramah.example/bramah/internal/pb"
)

// Acquire asks for the lock, and returns its generation. After an error, the caller must discard the handle.
func (h *Handle) Acquire(ctx context.Context, shared, wait bool) (generation uint64, err error) {
	h.keeper.mu.Lock()
	generation = h.generation // It may have come with the handle.
	h.keeper.mu.Unlock()
	for queued := false; generation == 0; queued = wait {
		if err := h.ask(ctx, &pb.Acquire{Handle: h.ID, Shared: shared, Wait: wait}); err != nil {
			// A waiter keeps its place through an outage, for as long as the session lasts.
			if !(wait && Transient(err) || queued && worthRepeating(err)) {
				return 0, err
			}
			if !Sleep(ctx, cleanupRetry) {
				return 0, GaveUp(ctx, err)
			}
			continue
		}
		err := h.await(ctx, func() bool {
			generation = h.generation
			return generation != 0 || h.doubtful
		})
		if Code(err) == pb.Failure_DEADLINE_EXCEEDED {
			h.keeper.mu.Lock()
			why := cmp.Or(h.withheld(), "somebody else held the lock")
			h.keeper.mu.Unlock()
			return 0, Errorf(pb.Failure_LOCK_HELD, "%w while %s", errors.Unwrap(err), why)
		}
		if err == errDeleted {
			const message = "the node was deleted while this client waited for the lock"
			return 0, &Error{&pb.Failure{Code: pb.Failure_NODE_DELETED, Message: message}, ErrLost}
		}
		if err != nil {
			return 0, err
		}
	}
	return generation, nil
}

// ask takes the mutex itself. It ignores an answer that crossed a change of stream, which may be a stored, old one.
func (h *Handle) ask(ctx context.Context, acquire *pb.Acquire) error {
	k := h.keeper
	k.mu.Lock()
	h.doubtful = h.doubtful && h.verifying
	k.mu.Unlock()
	outcome, err := h.Do(ctx, acquire)
	k.mu.Lock()
	defer k.mu.Unlock()
	if state := outcome.GetLock().GetState(); state != nil && !h.doubtful && h.place != pb.HandleState_HOLDING {
		if h.place = state.Place; h.place == pb.HandleState_HOLDING {
			h.generation = state.LockGeneration
		}
		if h.embargo, h.askedAt = state.Embargo, time.Now(); h.embargo != nil {
			k.log(slog.LevelWarn, h.withheld(), "path", h.path)
		}
	}
	return err
}

// withheld says why the cell grants the lock to nobody. It is empty once that must be over.
func (h *Handle) withheld() string {
	left := time.Duration(h.embargo.GetLeftMs())*time.Millisecond - time.Since(h.askedAt)
	if h.embargo == nil || left < 0 {
		return ""
	}
	cause := strings.ToLower(h.embargo.Cause.String())
	return fmt.Sprintf("the lock is withheld after a %s, for at most %v more", cause, left.Truncate(time.Second)+time.Second)
}

// await is like [Keeper.await], and also fails when the handle is lost or the client closes.
func (h *Handle) await(ctx context.Context, condition func() bool) error {
	var lost error
	err := h.keeper.await(ctx, func() <-chan struct{} { return h.changed }, func() bool {
		if lost = h.err; lost == nil && h.keeper.closing {
			lost = ErrClosed
		}
		return lost != nil || condition()
	})
	if lost != nil {
		return lost
	}
	return err
}

// doubt makes a waiter ask again, and checks with the cell whether a holder still has the lock.
func (h *Handle) doubt() {
	h.doubtful = true
	broadcast(&h.changed)
	if h.place == pb.HandleState_HOLDING && !h.verifying {
		h.verifying = true
		h.keeper.tasks.Go(h.verify)
	}
}

func (h *Handle) verify() {
	k := h.keeper
	read := &pb.ReadOnHandle{Handle: h.ID, Verb: &pb.ReadOnHandle_Sequencer{Sequencer: &pb.GetSequencer{}}}
	k.mu.Lock()
	defer k.mu.Unlock()
	for h.doubtful && h.err == nil {
		h.doubtful = false
		k.mu.Unlock()
		_, err := k.insist(h, read)
		k.mu.Lock()
		if err != nil {
			h.revoke(lostBecause(describe(err)))
		}
	}
	h.verifying = false
	broadcast(&h.changed)
	for _, dependent := range h.dependents {
		broadcast(&dependent.changed)
	}
}

// Trust waits until the acquired lock is certainly held. It returns a context with the values of ctx, which ends when
// that is no longer certain. explain converts the reason into the context's cause.
func (h *Handle) Trust(ctx context.Context, explain func(error) error) (context.Context, error) {
	k := h.keeper
	k.CheckLease()
	var trusted context.Context
	err := h.await(ctx, func() bool {
		if !k.healthy() || h.verifying || h.basis != nil && h.basis.verifying {
			return false
		}
		if h.trust == nil {
			inner, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
			h.trust = &trust{inner, k, func(reason error) { cancel(explain(reason)) }}
		}
		trusted = h.trust
		return true
	})
	return trusted, err
}

func (h *Handle) distrust(reason error) {
	if h.trust != nil {
		h.trust.end(reason)
		h.trust = nil
	}
}

// trust is the context of a held lock. It reads the clock whenever it is consulted.
type trust struct {
	context.Context
	keeper *Keeper
	end    func(reason error)
}

func (t *trust) Done() <-chan struct{} {
	_ = t.Err()
	return t.Context.Done()
}

func (t *trust) Err() error {
	if t.Context.Err() == nil {
		t.keeper.CheckLease()
	}
	return t.Context.Err()
}
