package session

import (
	"context"
	"fmt"
	"testing"
	"time"

	. "bramah.example/bramah/internal/check"
	"bramah.example/bramah/internal/pb"
)

// watch starts watch 1 at revision 10.
func (s *script) watch() *Watch {
	started := Async(func() (*Watch, error) { return s.Watch(s.t.Context(), &pb.Watch{Path: "/"}) })
	s.reply("watches {number: 1 revision: 10}")
	return Must(started())
}

func (s *script) emit(revision int, paths ...string) {
	for _, path := range paths {
		s.reply("events {revision: %d path: %q kind: CREATED watches: [1, 99]}", revision, path)
	}
}

func (s *script) expectResumeAfter(revision uint64) {
	s.t.Helper()
	Equal(s.t, s.sent().Watches[0].GetAfterRevision(), revision)
}

func taken(w *Watch) (events []string) {
	for _, event := range Must(w.Take()) {
		events = append(events, fmt.Sprint(event.Revision, event.Path))
	}
	return events
}

func TestAWatchResumesInTheMiddleOfARevision(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		w := s.watch()
		s.emit(12, "a", "b")
		for _, repeated := range [][]string{{"a"}, {"a", "b", "c"}} {
			s.reconnect("")
			s.expectResumeAfter(11)
			s.reply("watches {number: 1 revision: 11}")
			s.emit(12, repeated...)
		}
		Equal(t, taken(w), []string{"12a", "12b", "12c"})
	})
}

func TestAQuietWatchAdvancesOnlyWhileItRuns(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		w := s.watch()
		s.reconnect("revision: 50")
		s.expectResumeAfter(10)
		s.reply("watches {number: 1 failure {code: OVERLOADED}} revision: 60")
		pass(watchRetry)
		s.expectResumeAfter(10)
		s.reply("watches {number: 1 revision: 10} revision: 70 ended {code: SESSION_EXPIRED}")
		s.accept(2, "")
		s.expectResumeAfter(70)
		s.reply("watches {number: 1 revision: 90 gap: true}")
		Equal(t, taken(w), []string{"90"})
		w.Close()
		Equal(t, s.sent().Unwatches, []uint64{1})
	})
}

func TestASlowReaderGetsAGap(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		w, flood := s.watch(), new(pb.SessionReply)
		for i := range uint64(watchBuffer + 5) {
			flood.Events = append(flood.Events, &pb.Event{Revision: 11 + i, Kind: pb.Event_CREATED, Watches: []uint64{1}})
		}
		s.replies <- flood
		events := Must(w.Next(t.Context()))
		Equal(t, len(events), watchBuffer)
		Equal(t, events[watchBuffer-1].Kind, Gap)
		Equal(t, events[watchBuffer-1].Revision, watchBuffer+15)
	})
}

func TestAWatchThatCannotStartTimesOut(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		s.cut()
		failedWith(t, Err(s.Watch(t.Context(), &pb.Watch{Path: "/"})), pb.Failure_UNAVAILABLE, false)
		s.accept(1, "")
		Equal(t, len(s.sent().Watches), 0)
	})
}

func TestAWatchDoesNotWaitForASilentReplica(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		s.fallSilent()
		go s.Watch(t.Context(), &pb.Watch{Path: "/"})
		pass(time.Second)
		Is(t, s.alive.Err(), context.Canceled)
	})
}

func TestAWatchStartsAgainOnlyIfTheCellWasWiped(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		w := s.watch()
		for i, revision := range []int{10, 3} {
			Equal(t, taken(w), nil)
			s.reply("ended {code: SESSION_EXPIRED}")
			s.accept(2+i, "")
			s.answer(fmt.Sprintf("directory {revision: %d}", revision))
		}
		restart := s.sent()
		Equal(t, restart.Unwatches, []uint64{1})
		Equal(t, restart.Watches[0].GetAfterRevision(), 3)
		s.emit(11, "for the old watch")
		s.reply(`watches {number: 2 revision: 3} events {revision: 4 path: "a" kind: CREATED watches: 2}`)
		Equal(t, taken(w), []string{"3", "4a"})
	})
}

func TestANewHistoryOrALowerRevisionIsAGap(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		w := s.watch()
		for _, step := range []struct {
			history, revision int
			resumes           uint64
			gaps              []string
		}{{7, 10, 10, nil}, {7, 20, 10, nil}, {7, 3, 3, []string{"3"}}, {8, 50, 50, []string{"50"}}} {
			s.cut()
			s.nextStream()
			s.reply("opened {session: 1 lease_ms: 12000 history: %d revision: %d}", step.history, step.revision)
			s.expectResumeAfter(step.resumes)
			Equal(t, taken(w), step.gaps)
		}
	})
}
