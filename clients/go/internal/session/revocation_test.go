package session

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	. "bramah.example/bramah/internal/check"
	"bramah.example/bramah/internal/pb"
)

const revoked = "{code: SESSION_EXPIRED reason: SESSION_REVOKED}"

// opens accepts all pending connections, and returns their first messages by the number of their session.
func (s *script) opens() map[uint64]*pb.OpenSession {
	opens := map[uint64]*pb.OpenSession{}
	for {
		synctest.Wait()
		select {
		case p := <-s.dials:
			open := p.sent().Open
			opens[open.Session] = open
		default:
			return opens
		}
	}
}

func TestARevocationIsConfirmedHoweverItArrives(t *testing.T) {
	for _, tell := range []func(*script){
		func(s *script) { s.reply("ended " + revoked) },
		func(s *script) {
			s.start(&pb.Increment{})
			s.answer("failure " + revoked)
		},
		func(s *script) {
			s.cut()
			s.nextStream()
			s.reply("ended " + revoked)
		},
	} {
		play(t, func(t *testing.T, s *script) {
			trusted, nonce := s.hold(), s.session.nonce
			tell(s)
			Is(t, context.Cause(trusted), ErrRevoked)
			Equal(t, Code(context.Cause(trusted)), pb.Failure_SESSION_EXPIRED)
			confirmation := s.opens()[1]
			Equal(t, confirmation.GetGiveUp(), true)
			Equal(t, confirmation.Nonce, nonce)
		})
	}
}

func TestARevocationIsNotConfirmedWhileWorkRuns(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		h, _ := s.request()
		s.answer(holding)
		endWork := h.BeginWork()
		s.reply("ended " + revoked)
		pass(500 * time.Millisecond)
		Equal(t, s.opens()[1], nil)
		endWork()
		Equal(t, s.opens()[1].GetGiveUp(), true)
	})
}

func TestAnOrdinaryExpiryIsNotConfirmed(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		s.reply("ended {code: SESSION_EXPIRED}")
		Equal(t, s.opens()[1], nil)
	})
}
