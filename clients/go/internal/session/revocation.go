package session

import (
	"context"
	"errors"

	"bramah.example/bramah/internal/pb"
)

func isRevocation(err error) bool {
	failure, ok := err.(*Error)
	return ok && failure.Code == pb.Failure_SESSION_EXPIRED && failure.Reason == pb.Failure_SESSION_REVOKED
}

// endedBy ends the session because of a failure that the replica at address has reported. If an operator ended it, the
// client confirms that it has stopped, so that its locks pass on before the lease has run out.
func (k *Keeper) endedBy(address string, failure error) {
	k.endSession(failure)
	s := k.session
	if !isRevocation(failure) || s.givingUp || s.id == 0 {
		return
	}
	s.givingUp = true
	open, leaseEnd := k.openRequest(), s.renewal.validUntil
	open.GiveUp = true
	k.tasks.Go(func() {
		ctx, cancel := context.WithDeadline(k.ctx, leaseEnd)
		defer cancel()
		stopped := func() bool { return s.working == 0 || k.closed }
		if k.await(ctx, func() <-chan struct{} { return s.workEnded }, stopped) == nil {
			k.giveUp(address, open)
		}
	})
}

// giveUp runs without the mutex. It outlasts Close, because a program often exits as soon as it has lost its lock.
// A failure only leaves the locks in place until the lease has run out.
func (k *Keeper) giveUp(address string, open *pb.OpenSession) {
	ctx, cancel := context.WithTimeout(context.Background(), openTimeout)
	defer cancel()
	if conn, err := k.config.Dialer.Dial(ctx, address); err == nil && conn.Send(&pb.SessionRequest{Open: open}) == nil {
		_, _ = conn.Recv()
	}
}

// BeginWork notes that the application works under the handle's lock, and returns the function that ends this.
// The client confirms neither a revocation nor the loss of this lock meanwhile.
func (h *Handle) BeginWork() (end func()) {
	count := func(change int) {
		h.keeper.mu.Lock()
		defer h.keeper.mu.Unlock()
		if h.working += change; h.working == 0 && errors.Is(h.err, ErrLost) {
			h.close()
		}
		if h.session.working += change; h.session.working == 0 {
			broadcast(&h.session.workEnded)
		}
	}
	count(1)
	return func() { count(-1) }
}
