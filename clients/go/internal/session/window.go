package session

import (
	"slices"
	"time"
)

const (
	windowSize = 4096
	maxRetries = 4096
)

// window holds the numbered calls of a session that are not confirmed yet.
type window struct {
	confirmed uint64
	calls     []*call   // calls[i] has the number confirmed+1+i, or is nil if it is finished.
	resend    []*call   // These are due again.
	nextRetry time.Time // The earliest retryAt, or zero.
}

func (w *window) full() bool { return len(w.calls) >= windowSize }

func (w *window) add(c *call) {
	w.calls = append(w.calls, c)
	c.number, c.retryAt = w.confirmed+uint64(len(w.calls)), time.Time{}
}

func (w *window) find(number uint64) *call {
	if number <= w.confirmed || number-w.confirmed > uint64(len(w.calls)) {
		return nil
	}
	return w.calls[number-w.confirmed-1]
}

func (w *window) remove(c *call) {
	w.calls[c.number-w.confirmed-1], c.number = nil, 0
	for len(w.calls) > 0 && w.calls[0] == nil {
		w.calls, w.confirmed = w.calls[1:], w.confirmed+1
	}
}

func (w *window) unfinished() []*call {
	return slices.DeleteFunc(slices.Clone(w.calls), func(c *call) bool { return c == nil })
}

func (w *window) resendAll() {
	w.resend, w.nextRetry = w.unfinished(), time.Time{}
	for _, c := range w.resend {
		c.retryAt = time.Time{}
	}
}

func (w *window) nextResend() *call {
	for len(w.resend) > 0 {
		c := w.resend[0]
		w.resend[0], w.resend = nil, w.resend[1:]
		if c.number != 0 {
			return c
		}
	}
	return nil
}

func (w *window) retryAfter(c *call, pause time.Duration) {
	c.retryAt = time.Now().Add(pause)
	w.noteRetry(c)
}

func (w *window) noteRetry(c *call) {
	if w.nextRetry.IsZero() || c.retryAt.Before(w.nextRetry) {
		w.nextRetry = c.retryAt
	}
}

// retryNow ends all backoffs.
func (w *window) retryNow() {
	for _, c := range w.calls {
		if c != nil && !c.retryAt.IsZero() {
			w.retryAfter(c, 0)
		}
	}
}

func (w *window) releaseRetries(clock *clock) {
	if w.nextRetry.IsZero() || !clock.reached(w.nextRetry) {
		return
	}
	w.nextRetry = time.Time{}
	for _, c := range w.calls {
		switch {
		case c == nil || c.retryAt.IsZero():
		case clock.reached(c.retryAt):
			w.resend, c.retryAt = append(w.resend, c), time.Time{}
		default:
			w.noteRetry(c)
		}
	}
}

// retryBudget is a token bucket that keeps retries from multiplying the load on an overloaded cell.
// It gains ten retries per second, and one for every five successful calls.
type retryBudget struct {
	spent   float64
	updated time.Time
}

func (b *retryBudget) earn() { b.spent = max(0, b.spent-0.2) }

func (b *retryBudget) spend() bool {
	now := time.Now()
	b.spent, b.updated = max(0, b.spent-10*now.Sub(b.updated).Seconds()), now
	if b.spent+1 > maxRetries {
		return false
	}
	b.spent++
	return true
}
