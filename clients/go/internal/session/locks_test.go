package session

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	. "bramah.example/bramah/internal/check"
	"bramah.example/bramah/internal/pb"
)

const holding = "lock {state {place: HOLDING lock_generation: 3}}"

// request opens handle 7 and sends its Acquire.
func (s *script) request() (*Handle, func() (uint64, error)) {
	opened := Async(func() (*Handle, error) { return s.Open(s.t.Context(), &pb.OpenNode{}) })
	s.answer("node_opened {handle: 7}")
	h := Must(opened())
	defer synctest.Wait()
	return h, Async(func() (uint64, error) { return h.Acquire(Context(s.t), false, true) })
}

func (s *script) trust(h *Handle) (context.Context, error) {
	return h.Trust(Context(s.t), func(reason error) error { return reason })
}

func (s *script) hold() context.Context {
	h, acquired := s.request()
	s.answer(holding)
	Must(acquired())
	return Must(s.trust(h))
}

func TestTrustEndsBeforeTheLeaseAndReturnsWithTheSession(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		h, _ := s.request()
		s.answer(holding)
		trusted, start := Must(s.trust(h)), time.Now()
		s.cut()
		<-trusted.Done()
		Equal(t, time.Since(start), 11760*time.Millisecond)
		Is(t, context.Cause(trusted), ErrJeopardy)
		s.accept(1, "handles {handle: 7 place: HOLDING lock_generation: 3}")
		OK(t, Must(s.trust(h)).Err())
	})
}

func TestTrustDoesNotWaitForTheTimer(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		trusted := s.hold()
		// A paused process finds this when it continues: the lease is over, but no timer has fired.
		s.validUntil.Store(new(time.Now()))
		Is(t, trusted.Err(), context.Canceled)
	})
}

func TestAGrantMayOvertakeTheAnswer(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		_, acquired := s.request()
		s.reply("handles {handle: 7 place: HOLDING lock_generation: 4}")
		s.answer("lock {state {place: WAITING}}")
		Equal(t, Must(acquired()), 4)
	})
}

func TestAStoredGrantIsNotBelieved(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		_, acquired := s.request()
		s.reconnect("")
		s.answer(holding)
		s.answer("failure {code: NODE_DELETED}")
		Equal(t, Code(Err(acquired())), pb.Failure_NODE_DELETED)
	})
}

func TestAWaiterKeepsItsPlaceThroughAnOutage(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		_, acquired := s.request()
		s.answer("lock {state {place: WAITING}}")
		s.reconnect("handles {handle: 7 place: WAITING}")
		s.expectNumbers()
		s.reply("all_handles: true")
		s.answer("failure {code: DEADLINE_EXCEEDED}")
		pass(cleanupRetry)
		s.answer(holding)
		Equal(t, Must(acquired()), 3)
	})
}

func TestAWaitSurvivesAnOutageBeforeItIsQueued(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		_, acquired := s.request()
		s.answer("failure {code: DEADLINE_EXCEEDED}")
		pass(cleanupRetry)
		s.answer(holding)
		Equal(t, Must(acquired()), 3)
	})
}

func TestALockThatANewStreamOmitsIsVerified(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		trusted := s.hold()
		s.reconnect("")
		s.answer("sequencer {}")
		OK(t, trusted.Err())
		s.reconnect("")
		s.answer("failure {code: NODE_DELETED}")
		Is(t, context.Cause(trusted), ErrLost)
		Equal(t, s.answer("done {}").GetCloseHandles().Handles, []uint64{7})
	})
}

func TestALockThatARollbackHasBroughtBackIsClosedAgain(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		s.reconnect("handles {handle: 5 place: HOLDING lock_generation: 3}")
		Equal(t, s.answer("done {}").GetCloseHandles().Handles, []uint64{5})
	})
}

func TestALockIsLostWhenItsNumberIsGivenOutAgain(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		trusted := s.hold()
		s.request()
		Is(t, context.Cause(trusted), ErrLost)
	})
}

func TestOnlyItsContextLimitsAWait(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		start := time.Now()
		_, acquired := s.request()
		s.answer("lock {state {place: WAITING}}")
		Is(t, Err(acquired()), context.DeadlineExceeded)
		failedWith(t, Err(acquired()), pb.Failure_LOCK_HELD, false)
		Equal(t, time.Since(start) > s.config.Timeout, true)
	})
}

func TestALossIsConfirmedAfterTheLastWorkOrByAClose(t *testing.T) {
	for _, closes := range []bool{false, true} {
		play(t, func(t *testing.T, s *script) {
			h, _ := s.request()
			s.answer(holding)
			endFirst, finish := h.BeginWork(), h.BeginWork()
			s.reply("handles {handle: 7 place: CLOSED}")
			endFirst()
			s.expectNumbers()
			Equal(t, s.Idle(), false)
			if closes {
				finish = h.Discard
			}
			finish()
			Equal(t, s.answer("done {}").GetCloseHandles().Handles, []uint64{7})
		})
	}
}

func TestTrustWaitsUntilItsBasisIsVerified(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		opened := Async(func() (*Handle, error) { return s.Open(t.Context(), &pb.OpenNode{}) })
		s.answer("node_opened {handle: 8}")
		h := Must(opened())
		basis, _ := s.request()
		h.DependOn(basis)
		s.answer(holding)
		trustAfter := func(verdict string) error {
			s.reconnect("")
			trusted := Async(func() (context.Context, error) { return s.trust(h) })
			s.answer(verdict)
			return Err(trusted())
		}
		OK(t, trustAfter("sequencer {}"))
		Is(t, trustAfter("failure {code: UNKNOWN_HANDLE}"), ErrLost)
	})
}
