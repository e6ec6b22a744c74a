package session

import (
	"context"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	. "bramah.example/bramah/internal/check"
	"bramah.example/bramah/internal/pb"
)

func TestASilentReplicaIsLeftButASlowCallIsNot(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		s.start(&pb.Increment{})
		pass(3 * time.Second)
		OK(t, s.alive.Err())
		s.fallSilent()
		pass(1200 * time.Millisecond)
		Is(t, s.alive.Err(), context.Canceled)
		s.accept(1, "")
		Equal(t, s.address, "b")
	})
}

func (s *script) learnFiveReplicas() {
	s.reply(`members [{client_address: "a"}, {client_address: "b"}, {client_address: "c"}, {client_address: "d"},
		{client_address: "e"}]`)
}

func TestFourSilentReplicasOfFiveCauseNoJeopardy(t *testing.T) {
	for _, trouble := range []func(*script){(*script).fallSilent, func(s *script) { s.reply("leader {}") }} {
		play(t, func(t *testing.T, s *script) {
			s.learnFiveReplicas()
			trusted, silent := s.hold(), []*pipe{s.pipe}
			trouble(s)
			var due time.Time
			for range 4 {
				s.nextStream()
				Equal(t, slices.ContainsFunc(silent, func(p *pipe) bool { return p.address == s.address }), false)
				Equal(t, due.IsZero() || time.Until(due) == 0, true)
				leaseEnd := *s.validUntil.Load()
				due, silent = time.Now().Add(max(time.Until(leaseEnd)/5, time.Second)), append(silent, s.pipe)
			}
			s.reply("opened {session: 1 lease_ms: 12000} leader {replica: 1 term: 1} handles {handle: 1 place: HOLDING lock_generation: 1}")
			for _, loser := range silent[:4] {
				Is(t, loser.alive.Err(), context.Canceled)
			}
			pass(time.Minute)
			OK(t, trusted.Err())
		})
	}
}

func TestAttemptsOverlapOnlyWhileTheLeaseLasts(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		s.learnFiveReplicas()
		leaseEnd, earlier := *s.validUntil.Load(), []*pipe{s.pipe}
		s.fallSilent()
		for range 20 {
			s.nextStream()
			for _, p := range earlier {
				if p.alive.Err() == nil && (p.address == s.address || time.Now().After(leaseEnd)) {
					t.Fatalf("%s was tried beside %s", s.address, p.address)
				}
			}
			earlier = append(earlier, s.pipe)
		}
	})
}

func TestTheNextAddressHasNotFailedOrFailedLongestAgo(t *testing.T) {
	r := newRouter([]string{"a", "b", "c", "d"})
	for _, address := range []string{"c", "d", "a"} {
		r.failed(address, io.EOF)
	}
	for _, want := range []string{"b", "c", "d", "a", "b"} {
		Equal(t, r.next(""), want)
		r.failed(want, io.EOF)
	}
	Equal(t, r.next("c"), "d")
}

func TestAnExpiryGivesNoAdviceToOpenASession(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		trusted := s.hold()
		s.reply(`ended {code: SESSION_EXPIRED message: "open another one"}`)
		Says(t, context.Cause(trusted), "its locks are lost: the cell has ended it")
	})
}

func TestASlowLinkIsNotASilentReplica(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		s.fallSilent()
		s.start(&pb.GetContents{})
		for range 10 {
			pass(300 * time.Millisecond)
			s.bytes.Add(1000)
		}
		OK(t, s.alive.Err())
		pass(2 * time.Second)
		Is(t, s.alive.Err(), context.Canceled)
	})
	play(t, func(t *testing.T, s *script) {
		s.fallSilent()
		s.start(&pb.SetContents{Contents: make([]byte, 250_000)})
		pass(6 * time.Second)
		OK(t, s.alive.Err())
		pass(time.Second)
		Is(t, s.alive.Err(), context.Canceled)
	})
}

func TestTheClientFollowsTheSuccessorOfASilentLeader(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		s.fallSilent()
		s.start(&pb.Increment{})
		start := time.Now()
		go func() { s.successor <- &pb.Leader{Replica: 2, Term: 2, Address: "b"} }()
		s.accept(1, "")
		Equal(t, time.Since(start), suspicion)
		s.expectNumbers(1)
	})
}

func TestOnlyAWriterMovesToTheLeader(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		s.reply(`leader {replica: 2 term: 2 address: "b"}`)
		select {
		case <-s.dials:
			t.Fatal("a quiet session moved")
		case <-time.After(time.Minute):
		}
		for range busyWrites {
			s.start(&pb.Increment{})
			s.answer("counter {}")
		}
		old := s.pipe
		s.accept(1, "")
		Equal(t, s.Status().Replica, "b")
		Is(t, old.alive.Err(), context.Canceled)
	})
}

func TestAReplicaWithoutALeaderIsKeptUntilAnotherAccepts(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		old := s.pipe
		s.reply("leader {}")
		s.nextStream()
		s.reply("ended {code: UNAVAILABLE}")
		OK(t, old.alive.Err())
		s.accept(1, "")
		Equal(t, s.Status().Replica, "b")
	})
}

func TestStreamsThatDieAtOnceCauseABackoff(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		start := time.Now()
		for range 20 {
			s.reconnect("")
		}
		Equal(t, time.Since(start) > time.Second, true)
	})
}

func TestOnlyARefusalByAllReplicasEndsTheSession(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		s.cut()
		synctest.Wait()
		result := s.start(&pb.Increment{})
		// The call waits until a new session is refused too.
		for _, state := range []State{Healthy, Healthy, Expired, Expired} {
			Equal(t, s.Status().State, state)
			s.mu.Lock()
			waiting := s.waiting.Len()
			s.mu.Unlock()
			Equal(t, waiting, 1)
			s.nextStream()
			s.reply("ended {code: UNAUTHENTICATED}")
		}
		failedWith(t, Err(result()), pb.Failure_UNAUTHENTICATED, false)

		// Attempts to open the next session share a nonce, so that a lost reply leaves no session behind.
		lost := s.nextStream()
		s.cut()
		Equal(t, s.accept(2, "").Nonce, lost.Nonce)
		Equal(t, s.Status().ID, 2)
	})
}

func TestAReplicaThatGetsNoLeasesIsLeftBeforeTheLeaseEnds(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		old := s.pipe
		s.fallSilent()
		pass(4 * time.Second)
		for range 5 {
			Equal(t, s.sent().KeepAlive, true)
			s.reply("keep_alive_failed: true")
			pass(500 * time.Millisecond)
		}
		OK(t, old.alive.Err())
		start := time.Now()
		s.accept(1, "")
		Equal(t, time.Since(start), 0)
		Equal(t, s.Status().Replica, "b")
	})
}

func TestAReplicaOfAnotherCellIsAFailedAddress(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		answerAs := func(cell string) *pb.OpenSession {
			open := s.nextStream()
			s.reply(`opened {session: 1 lease_ms: 12000 replica: 1 cell: %q}`, cell)
			return open
		}
		s.cut()
		answerAs("prod")
		s.cut()
		Equal(t, answerAs("staging").Cell, "prod")
		Is(t, s.alive.Err(), context.Canceled)
		Equal(t, answerAs("prod").Session, 1)
		OK(t, s.alive.Err())
	})
}

func TestARefusalToResumeCountsOnlyFromTheOwnCell(t *testing.T) {
	const expired, wrongNonce = "{code: SESSION_EXPIRED}", "{code: UNAUTHENTICATED}"
	for _, test := range []struct {
		refusal, status string
		counts          bool
	}{
		{expired, "staging", false}, {wrongNonce, "staging", false}, {expired, "broken", false}, {expired, "silent", false},
		{expired, "prod", true}, {wrongNonce, "prod", true}, {expired, "", true}, {revoked, "silent", true},
	} {
		play(t, func(t *testing.T, s *script) {
			s.cut()
			s.nextStream()
			s.reply(`opened {session: 1 lease_ms: 12000 replica: 1 cell: "prod"}`)
			trusted := s.hold()
			s.cut()
			for range 2 { // Once for each address.
				s.nextStream()
				alive, start := s.alive, time.Now()
				s.status = func() (string, error) {
					switch test.status {
					case "silent":
						<-alive.Done()
						return "", alive.Err()
					case "broken":
						return "", io.EOF
					}
					return test.status, nil
				}
				pass(time.Second)
				s.reply("ended %s", test.refusal)
				if trusted.Err() != nil {
					break
				}
				<-alive.Done()
				Equal(t, time.Since(start) <= openTimeout, true)
			}
			Equal(t, trusted.Err() != nil, test.counts)
		})
	}
}

func TestAFarLeaderIsLeftForTheNearestReplica(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		s.learnFiveReplicas()
		s.away.Store(&distances{"a": 80 * time.Millisecond, "b": 8 * time.Millisecond, "c": 30 * time.Millisecond})
		s.accept(1, "")
		Equal(t, s.address, "b")
		for range busyWrites {
			s.start(&pb.Increment{})
			s.answer("")
		}
		select {
		case p := <-s.dials:
			t.Fatalf("it moved on to %s", p.address)
		case <-time.After(time.Hour):
		}
	})
}
