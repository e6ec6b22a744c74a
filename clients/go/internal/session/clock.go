package session

import (
	"context"
	"math/rand/v2"
	"time"
)

// clock is the time of one step. It remembers the earliest future time that the step asked about, which is when the
// next step must run. An idle client therefore wakes only for its KeepAlives.
type clock struct{ now, next time.Time }

func newClock() *clock {
	now := time.Now()
	return &clock{now, now.Add(time.Hour)}
}

func (c *clock) reached(t time.Time) bool {
	if !t.After(c.now) {
		return true
	}
	if t.Before(c.next) {
		c.next = t
	}
	return false
}

// Backoff returns a jittered pause that doubles with each earlier failure.
func Backoff(failures int, shortest, longest time.Duration) time.Duration {
	limit := min(shortest<<min(failures+1, 16), longest)
	return limit/2 + rand.N(limit/2)
}

// Sleep waits for the duration, and returns false if the context ends first.
func Sleep(ctx context.Context, duration time.Duration) bool {
	select {
	case <-time.After(duration):
		return true
	case <-ctx.Done():
		return false
	}
}

func millis(ms uint32) time.Duration { return time.Duration(ms) * time.Millisecond }

// signal wakes the receiver of a channel of capacity 1 without blocking.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
