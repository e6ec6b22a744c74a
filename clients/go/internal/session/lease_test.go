package session

import (
	"context"
	"iter"
	"testing"
	"time"

	. "bramah.example/bramah/internal/check"
)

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
