package session

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	. "bramah.example/bramah/internal/check"
	"bramah.example/bramah/internal/pb"
)

func TestUnansweredCallsKeepTheirNumbersOnANewStream(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		first, second := s.start(&pb.Increment{}), s.start(&pb.Increment{})
		s.reply("answers {number: 2 outcome {counter {value: 2}}}")
		Equal(t, Must(second()).GetCounter().Value, 2)
		s.reconnect("")
		resent := s.sent()
		Equal(t, []uint64{uint64(len(resent.Calls)), resent.Calls[0].Number, resent.Confirmed}, []uint64{1, 1, 0})
		s.reply("answers [{number: 2}, {number: 99}, {number: 1 outcome {counter {value: 1}}}]")
		Equal(t, Must(first()).GetCounter().Value, 1)
		pass(5 * time.Second)
		Equal(t, s.sent().Confirmed, 2)
	})
}

func TestOverloadIsRetriedAfterTheRequestedPause(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		result := s.start(&pb.Increment{})
		s.answer("failure {code: OVERLOADED retry_after_ms: 700}")
		pass(699 * time.Millisecond)
		s.expectNumbers()
		pass(time.Millisecond)
		s.expectNumbers(1)
		s.reply("answers {number: 1 outcome {failure {code: OVERLOADED retry_after_ms: 60000}}}")
		failedWith(t, Err(result()), pb.Failure_OVERLOADED, false)
	})
}

func TestTheTextOfAFailureCountsOnlyWithoutAReason(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		for fields, want := range map[string]pb.Failure_Reason{
			`reason: WRONG_CELL message: "ask somebody else"`:  pb.Failure_WRONG_CELL,
			`message: "wrong cell: /n belongs to west"`:        pb.Failure_WRONG_CELL,
			`message: "ask somebody else"`:                     pb.Failure_REASON_UNSPECIFIED,
			`reason: 99 message: "wrong cell: a later reason"`: 99,
		} {
			result := s.start(&pb.Increment{})
			s.answer("failure {code: INVALID_ARGUMENT " + fields + "}")
			Equal(t, Err(result()).(*Error).Reason, want)
		}
	})
}

func TestRetriesStopWhenTheBudgetIsSpent(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		s.mu.Lock()
		for s.budget.spend() {
		}
		s.mu.Unlock()
		result := s.start(&pb.Increment{})
		s.answer("failure {code: OVERLOADED}")
		failedWith(t, Err(result()), pb.Failure_OVERLOADED, false)
		s.expectNumbers()
	})
}

func TestFailuresSayWhetherTheCommandMayHaveHappened(t *testing.T) {
	for _, c := range []struct {
		outcome         string
		code            pb.Failure_Code
		resent, mayHave bool
	}{
		{"failure {code: NO_SPACE}", pb.Failure_NO_SPACE, false, false},
		{"failure {code: NO_SPACE}", pb.Failure_NO_SPACE, true, true},
		{"failure {code: NOT_FOUND}", pb.Failure_NOT_FOUND, true, false},
		{"failure {code: STALE_DUPLICATE}", pb.Failure_STALE_DUPLICATE, false, true},
		{"failure {code: 999 may_have_been_done: true}", pb.Failure_INTERNAL, false, true},
		{"stat {}", pb.Failure_INTERNAL, false, true},
	} {
		play(t, func(t *testing.T, s *script) {
			result := s.start(&pb.Increment{})
			if c.resent {
				s.reconnect("")
			}
			s.answer(c.outcome)
			failedWith(t, Err(result()), c.code, c.mayHave)
		})
	}
}

func TestOnlyASentCommandIsUncertainAfterATimeout(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		sent, read := s.start(&pb.Increment{}), s.start(&pb.GetStat{})
		s.cut()
		synctest.Wait()
		unsent := s.start(&pb.Increment{})
		failedWith(t, Err(sent()), pb.Failure_UNAVAILABLE, true)
		failedWith(t, Err(read()), pb.Failure_UNAVAILABLE, false)
		failedWith(t, Err(unsent()), pb.Failure_UNAVAILABLE, false)
		s.accept(1, "")
		s.expectNumbers()
	})
}

func TestAnUncertainCommandNeverMovesToTheNextSession(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		uncertain, refused := s.start(&pb.Increment{Delta: 1}), s.start(&pb.Increment{Delta: 2})
		s.reply("answers {number: 2 outcome {failure {code: SESSION_EXPIRED}}}")
		failedWith(t, Err(uncertain()), pb.Failure_SESSION_EXPIRED, true)
		Equal(t, s.accept(2, "").Session, 0)
		Equal(t, s.answer("counter {}").GetIncrement().Delta, 2)
		OK(t, Err(refused()))
	})
}

func TestAFullWindowHoldsBackCallsButNotKeepAlives(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		for range windowSize + 1 {
			go s.Do(t.Context(), &pb.GetStat{})
		}
		Equal(t, len(s.sent().Calls), windowSize)
		s.reply("answers {number: 2 outcome {stat {}}}")
		s.expectNumbers()
		pass(5 * time.Second)
		Equal(t, s.sent().KeepAlive, true)
		s.reply("answers {number: 1 outcome {stat {}}}")
		s.expectNumbers(windowSize + 1)
	})
}

func TestTheHandleOfAnAbandonedOpenIsClosed(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		Is(t, Err(s.Open(t.Context(), &pb.OpenNode{})), context.DeadlineExceeded)
		s.answer("failure {code: DEADLINE_EXCEEDED may_have_been_done: true}")
		pass(cleanupRetry)
		s.expectNumbers(1)
		s.reply("answers {number: 1 outcome {node_opened {handle: 7}}}")
		s.answer("failure {code: NO_SPACE}")
		pass(cleanupRetry)
		Equal(t, s.answer("done {}").GetCloseHandles().Handles, []uint64{7})
	})
}

func TestOnlyASendableTraceparentIsSent(t *testing.T) {
	const valid = "00-0123456789abcdef0123456789abcdef-0123456789abcdef-01"
	for given, want := range map[string]string{valid: valid, "\xff": ""} {
		play(t, func(t *testing.T, s *script) {
			s.config.OnCall = func(context.Context, string, string, string) (string, func(error)) { return given, func(error) {} }
			s.start(&pb.Increment{})
			Equal(t, s.sent().Calls[0].Traceparent, want)
		})
	}
}
