package session

import (
	"cmp"
	"context"
	"iter"
)

// State is the client's view of its session.
type State string

// The states. Package bramah documents them.
const (
	Healthy  State = "healthy"
	Jeopardy State = "jeopardy"
	Expired  State = "expired"
	Closed   State = "closed"
)

// Status describes the session at one moment.
type Status struct {
	State                 State
	Err                   error
	ID                    uint64
	Cell, Replica, Leader string
}

const historyLength = 64

// history keeps the latest changes of state, so that a slow observer still sees a short jeopardy or an expiry.
type history struct {
	ring    [historyLength]Status
	count   int
	changed chan struct{}
}

func (h *history) latest() *Status { return &h.ring[h.count%historyLength] }

// broadcast wakes everybody who waits for the channel, and replaces it.
func broadcast(c *chan struct{}) {
	close(*c)
	*c = make(chan struct{})
}

func (k *Keeper) healthy() bool { return k.history.latest().State == Healthy }

func (k *Keeper) publish(state State, reason error) {
	k.history.count++
	*k.history.latest() = k.withRoute(Status{State: state, Err: reason, ID: k.session.id})
	broadcast(&k.history.changed)
}

func (k *Keeper) withRoute(status Status) Status {
	status.Cell, status.Leader, status.Replica = k.cell, k.session.leader.GetAddress(), ""
	if k.stream != nil {
		status.Replica = k.stream.address
	}
	return status
}

// Status returns the current status.
func (k *Keeper) Status() Status {
	k.CheckLease()
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.withRoute(*k.history.latest())
}

// KnowsOtherCells reports whether the cell has announced that it knows others.
func (k *Keeper) KnowsOtherCells() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.watches.otherCells
}

// Idle reports whether the session has no handles, no work under a lost lock, and no unfinished calls.
func (k *Keeper) Idle() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return len(k.session.handles)+k.session.working+k.waiting.Len()+len(k.session.window.unfinished()) == 0
}

// Statuses yields the current status and then each change of state, until the context ends or the Keeper is closed.
func (k *Keeper) Statuses(ctx context.Context) iter.Seq[Status] {
	return func(yield func(Status) bool) {
		k.CheckLease()
		var status Status
		next := 0
		available := func() bool {
			next = max(cmp.Or(next, k.history.count), k.history.count-historyLength+1)
			status = k.history.ring[next%historyLength]
			return next <= k.history.count
		}
		for k.await(ctx, nil, available) == nil && yield(status) && status.State != Closed {
			next++
		}
	}
}
