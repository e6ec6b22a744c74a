package session

import (
	"fmt"
	"log/slog"
	"math"
	"time"

	"bramah.example/bramah/internal/pb"
)

const (
	keepAliveRetry = 250 * time.Millisecond
	drainTimeout   = 500 * time.Millisecond
)

// keepAlives tracks the KeepAlives of one stream. A reply does not say which one it answers, so each lease is counted
// from the oldest that is unanswered, with the shortest length that this one can have got.
type keepAlives struct {
	unanswered   []keepAlive
	lease        time.Duration // The latest length.
	lastSent     time.Time
	early        time.Time // If set, the next one is due at this time at the latest.
	wantingSince time.Time // When the first one after the latest lease was sent.
	failing      bool      // One of those has failed.
}

type keepAlive struct {
	sent     time.Time
	shortest time.Duration
}

func (q *keepAlives) sent(now time.Time) {
	q.unanswered = append(q.unanswered, keepAlive{now, math.MaxInt64})
	q.lastSent, q.early = now, time.Time{}
	if q.wantingSince.IsZero() {
		q.wantingSince = now
	}
}

func (q *keepAlives) sendIfDue(clock *clock) bool {
	due := clock.reached(q.lastSent.Add(q.lease/3)) || !q.early.IsZero() && clock.reached(q.early)
	if due {
		q.sent(clock.now)
	}
	return due
}

// granted returns the time before which the session is certainly alive, or the zero time for an unsolicited lease.
func (q *keepAlives) granted(lease time.Duration) time.Time {
	if len(q.unanswered) == 0 {
		return time.Time{}
	}
	for i := range q.unanswered {
		q.unanswered[i].shortest = min(q.unanswered[i].shortest, lease)
	}
	oldest := q.unanswered[0]
	q.unanswered, q.lease, q.wantingSince, q.failing = q.unanswered[1:], oldest.shortest, time.Time{}, false
	return oldest.sent.Add(oldest.shortest - oldest.shortest/50)
}

func (q *keepAlives) failed() {
	q.unanswered = q.unanswered[:max(0, len(q.unanswered)-1)]
	q.early, q.failing = q.lastSent.Add(keepAliveRetry), !q.wantingSince.IsZero()
}

func (k *Keeper) extendLease(until time.Time) {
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
		k.expire(fmt.Sprintf("the cell did not answer within the grace period of %v", k.config.Grace))
	case k.healthy():
		for _, h := range s.handles {
			h.distrust(ErrJeopardy)
		}
		k.endEpoch()
		k.log(slog.LevelWarn, "the session is in jeopardy", "grace", k.config.Grace)
		k.publish(Jeopardy, ErrJeopardy)
	}
}

func (k *Keeper) expire(reason string) {
	k.endSession(reason)
	k.replaceSession()
}

// endSession gives up everything that the session held. Its calls may still get their answers.
func (k *Keeper) endSession(reason string) {
	s := k.session
	if s.ended != nil {
		return
	}
	s.ended = Errorf(pb.Failure_SESSION_EXPIRED, "the session expired, and its locks are lost: %s", reason)
	s.drainUntil = time.Now().Add(drainTimeout)
	k.loseHandles(s.ended)
	k.endEpoch()
	if s.id != 0 && !k.closed {
		k.log(slog.LevelWarn, "the session expired", "reason", reason)
		k.publish(Expired, s.ended)
	}
}

func (k *Keeper) replaceSession() {
	k.closeStream()
	k.carryCallsOver()
	k.session = newSession()
	k.validUntil.Store(new(time.Time))
	if k.closed {
		k.stop()
	}
}
