package session

import (
	"fmt"
	"log/slog"
	"time"

	"bramah.example/bramah/internal/pb"
)

const drainTimeout = 500 * time.Millisecond

func (k *Keeper) extendLease() {
	until := k.session.renewal.validUntil
	if k.closed || k.session.ended != nil || !until.After(*k.validUntil.Load()) {
		return
	}
	k.validUntil.Store(&until)
	if !k.healthy() && time.Now().Before(until) {
		if k.history.count > 0 {
			k.log(slog.LevelInfo, "the session is healthy")
		}
		k.publish(Healthy, nil)
	}
}

// CheckLease enters jeopardy if the lease has run out. After a pause of the process, the application may run before
// the timer does, so every question about a lock calls this first.
func (k *Keeper) CheckLease() {
	if time.Until(*k.validUntil.Load()) <= 0 {
		k.mu.Lock()
		defer k.unlockAndStep()
		k.checkLease(newClock())
	}
}

func (k *Keeper) checkLease(clock *clock) {
	s, until := k.session, *k.validUntil.Load()
	switch {
	case s.ended != nil:
		if k.stream == nil || clock.reached(s.drainUntil) {
			k.replaceSession()
		}
	case s.id == 0 || !clock.reached(until):
	case clock.reached(until.Add(k.config.Grace)):
		k.expire(fmt.Errorf("the cell did not answer within the grace period of %v", k.config.Grace))
	case k.healthy():
		for _, h := range s.handles {
			h.distrust(ErrJeopardy)
		}
		k.endEpoch()
		k.log(slog.LevelWarn, "the session is in jeopardy", "grace", k.config.Grace)
		k.publish(Jeopardy, ErrJeopardy)
	}
}

func (k *Keeper) expire(reason error) {
	k.endSession(reason)
	k.replaceSession()
}

// endSession gives up everything that the session held. Its calls may still get their answers.
func (k *Keeper) endSession(reason error) {
	s := k.session
	if s.ended != nil {
		return
	}
	why := describe(reason)
	if Code(reason) == pb.Failure_SESSION_EXPIRED && !isRevocation(reason) {
		why = "the cell has ended it" // Its own message advises a new session, which this client opens by itself.
	}
	s.ended = Errorf(pb.Failure_SESSION_EXPIRED, "the session expired, and its locks are lost: %s", why)
	if isRevocation(reason) {
		s.ended = Errorf(pb.Failure_SESSION_EXPIRED, "%w, and its locks are lost", ErrRevoked)
	}
	s.drainUntil = time.Now().Add(drainTimeout)
	k.loseHandles(s.ended)
	k.endEpoch()
	if s.id != 0 && !k.closed {
		k.log(slog.LevelWarn, "the session expired", "reason", why)
		k.publish(Expired, s.ended)
	}
}

func (k *Keeper) replaceSession() {
	k.closeStream()
	k.router.cancelAttempts()
	k.carryCallsOver()
	k.session = newSession()
	k.validUntil.Store(new(time.Time))
	if k.closed {
		k.stop()
	}
}
