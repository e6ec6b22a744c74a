package session

import (
	"context"
	"iter"
	"testing"
	"time"

	. "bramah.example/bramah/internal/check"
)

func TestALeaseCountsFromTheOldestKeepAliveWithTheShortestGrant(t *testing.T) {
	var q keepAlives
	start := time.Now()
	for i := range 3 {
		q.sent(start.Add(time.Duration(i) * time.Second))
	}
	q.failed()
	Equal(t, q.granted(10*time.Second).Sub(start), 9800*time.Millisecond)
	Equal(t, q.granted(time.Minute).Sub(start), 10800*time.Millisecond)
	Equal(t, q.granted(time.Minute), time.Time{})
}

func TestKeepAlivesKeepAnIdleSessionHealthy(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		trusted := s.hold()
		pass(10 * time.Minute)
		OK(t, trusted.Err())
	})
}

func TestTheSessionExpiresAfterTheGracePeriod(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		next, stop := iter.Pull(s.Statuses(t.Context()))
		defer stop()
		next()
		s.cut()
		pass(56 * time.Second)
		Equal(t, s.Status().State, Jeopardy)
		pass(20 * time.Second)
		Equal(t, s.accept(2, "").Session, 0)
		for _, want := range []State{Jeopardy, Expired, Healthy} {
			status, _ := next()
			Equal(t, status.State, want)
		}
	})
}

func TestAReplicaThatRenewsNoLeaseIsLeft(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		s.fallSilent()
		for range 130 {
			pass(100 * time.Millisecond)
			if s.sent().KeepAlive {
				s.reply("keep_alive_failed: true")
			}
		}
		Is(t, s.alive.Err(), context.Canceled)
	})
}
