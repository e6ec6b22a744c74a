package session

import (
	"math"
	"time"
)

const (
	keepAliveRetry = 250 * time.Millisecond
	signOfLife     = 700 * time.Millisecond
	minSilence     = 900 * time.Millisecond
	maxSilence     = 2500 * time.Millisecond
	// After a pause of this process, replies may be waiting unread. They get this long to be noticed.
	silenceRecheck = 100 * time.Millisecond
	// The slowest link on which a large message is certain to get through.
	uploadBytesPerSecond = 32 << 10
)

// renewal is the state machine of "Renewal" in docs/protocol.md. It decides when to send a KeepAlive and when to give
// up on a replica. It reads no clock and does no I/O. The zero time stands for a time that is never reached.
type renewal struct {
	validUntil time.Time // The session is certainly alive before this time. All other fields belong to one stream.

	open, busy bool
	limit      time.Duration // How long the replica may be silent.
	length     time.Duration // Of the latest lease.
	allowance  time.Duration // For a large message that may still be on its way.
	unanswered []keepAlive

	lastSent, uploadedAt, silentSince, suspectedAt, failingSince time.Time
}

// A reply does not say which KeepAlive it answers, so each one keeps the shortest lease that it can have got.
type keepAlive struct {
	sent     time.Time
	shortest time.Duration
}

// action is what the client must do next. The values are those of the test vectors.
type action string

const (
	sendKeepAlive action = "keep_alive"
	leaveSilent   action = "leave_silent"
	leaveOverdue  action = "leave_overdue"
)

func (r *renewal) opened(now, sent time.Time, lease time.Duration) {
	*r = renewal{validUntil: r.validUntil, open: true, limit: min(max(10*now.Sub(sent), minSilence), maxSilence)}
	r.sent(sent)
	r.granted(lease)
}

func (r *renewal) closed() { *r = renewal{validUntil: r.validUntil} }

func (r *renewal) sent(now time.Time) {
	r.unanswered, r.lastSent = append(r.unanswered, keepAlive{now, math.MaxInt64}), now
}

func (r *renewal) heard() { r.silentSince, r.suspectedAt = time.Time{}, time.Time{} }

func (r *renewal) granted(lease time.Duration) {
	if r.heard(); len(r.unanswered) == 0 {
		return
	}
	for i := range r.unanswered {
		r.unanswered[i].shortest = min(r.unanswered[i].shortest, lease)
	}
	oldest := r.unanswered[0]
	r.unanswered, r.length, r.failingSince = r.unanswered[1:], oldest.shortest, time.Time{}
	r.validUntil = latest(r.validUntil, oldest.sent.Add(r.length-r.length/50))
	if !oldest.sent.Before(r.uploadedAt) {
		r.allowance = 0
	}
}

func (r *renewal) failed() {
	if r.heard(); len(r.unanswered) == 0 {
		return
	}
	newest := len(r.unanswered) - 1
	if r.failingSince.IsZero() {
		r.failingSince = r.unanswered[newest].sent
	}
	r.unanswered = r.unanswered[:newest]
}

func (r *renewal) uploaded(now time.Time, bytes int) {
	if bytes >= uploadBytesPerSecond {
		r.allowance, r.uploadedAt = max(r.allowance, time.Duration(bytes/uploadBytesPerSecond)*time.Second), now
	}
}

// decide runs after each input. It returns "" if there is nothing to do.
func (r *renewal) decide(now time.Time) (next action) {
	if !r.open {
		return ""
	}
	if !r.busy && len(r.unanswered) == 0 {
		r.heard()
	} else {
		r.silentSince = earliest(r.silentSince, now)
	}
	switch {
	case passed(r.overdueAt(), now):
		r.closed()
		return leaveOverdue
	case passed(plus(r.suspectedAt, silenceRecheck), now):
		r.closed()
		return leaveSilent
	case passed(r.keepAliveAt(), now):
		r.sent(now)
		next, r.silentSince = sendKeepAlive, earliest(r.silentSince, now)
	}
	if passed(r.silentAt(), now) {
		r.suspectedAt = earliest(r.suspectedAt, now)
	}
	return next
}

// searching reports whether the client should look for another replica while it keeps this one.
func (r *renewal) searching(now time.Time) bool { return passed(r.searchAt(), now) }

// wake returns when decide must run again if no input comes earlier.
func (r *renewal) wake(now time.Time) time.Time {
	silence, search := r.silentAt(), r.searchAt()
	if !r.suspectedAt.IsZero() {
		silence = r.suspectedAt.Add(silenceRecheck)
	}
	if r.searching(now) {
		search = time.Time{}
	}
	return earliest(r.keepAliveAt(), r.overdueAt(), silence, search)
}

func (r *renewal) keepAliveAt() time.Time {
	at := plus(r.lastSent, r.length/3)
	if len(r.unanswered) > 0 {
		return at
	}
	if !r.failingSince.IsZero() {
		at = earliest(at, r.lastSent.Add(keepAliveRetry))
	}
	return earliest(at, plus(r.silentSince, r.limit*2/5))
}

func (r *renewal) silentAt() time.Time {
	if r.silentSince.IsZero() || len(r.unanswered) == 0 {
		return time.Time{}
	}
	patience := min(r.limit+r.allowance, max(r.limit, r.length/2))
	return latest(r.silentSince.Add(patience), r.unanswered[0].sent.Add(signOfLife))
}

func (r *renewal) searchAt() time.Time { return plus(r.failingSince, maxSilence) }

func (r *renewal) overdueAt() time.Time {
	since := r.failingSince
	if len(r.unanswered) > 0 {
		since = earliest(since, r.unanswered[0].sent)
	}
	return plus(since, max(r.length*2/3, maxSilence))
}

func passed(t, now time.Time) bool { return !t.IsZero() && !t.After(now) }

func plus(t time.Time, d time.Duration) time.Time {
	if t.IsZero() {
		return t
	}
	return t.Add(d)
}

func earliest(times ...time.Time) (first time.Time) {
	for _, t := range times {
		if first.IsZero() || passed(t, first) {
			first = t
		}
	}
	return first
}

func latest(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
