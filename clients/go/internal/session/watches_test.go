package session

import (
	"context"
	"fmt"
	"testing"
	"time"

	. "bramah.example/bramah/internal/check"
	"bramah.example/bramah/internal/pb"
)

// watch starts watch 1 at revision 10, with room for three events.
func (s *script) watch() *Watch {
	started := Async(func() (*Watch, error) { return s.Watch(s.t.Context(), &pb.Watch{Path: "/"}, 3) })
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
		reason := map[GapReason]string{GapTooOld: " too old", GapWentBack: " went back", GapNewHistory: " new history"}
		events = append(events, fmt.Sprint(event.Revision, event.Path, reason[GapReason(event.Value)]))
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
		Equal(t, taken(w), []string{"90 too old"})
		w.Close()
		Equal(t, s.sent().Unwatches, []uint64{1})
	})
}

func TestAFullWatchPausesAndResumesWithoutAGap(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		w := s.watch()
		s.emit(11, "a")
		s.emit(12, "b", "c", "d", "e")
		s.reply("revision: 20")
		Equal(t, s.sent().Unwatches, []uint64{1})
		s.reconnect("")
		Equal(t, len(s.sent().Watches), 0)
		Equal(t, taken(w), []string{"11a", "12b", "12c"})
		s.expectResumeAfter(11)
		s.reply("watches {number: 2 revision: 11}")
		for _, path := range []string{"b", "c", "d", "e"} {
			s.reply("events {revision: 12 path: %q kind: CREATED watches: 2}", path)
		}
		Equal(t, taken(w), []string{"12d", "12e"})
	})
}

func TestAWatchFollowsARevisionThatWentBack(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		w := s.watch()
		s.emit(12, "a")
		s.reply("watches {number: 1 revision: 4 gap: true went_back: true}")
		s.emit(5, "b")
		Equal(t, taken(w), []string{"12a", "4 went back", "5b"})
	})
}

func TestGapsInAFullBufferMergeAndKeepTheGravestReason(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		w := s.watch()
		s.emit(12, "a", "b", "c")
		s.reply("watches {number: 1 revision: 4 gap: true went_back: true}")
		s.reply("watches {number: 1 revision: 9 gap: true}")
		Equal(t, taken(w), []string{"12a", "12b", "12c", "9 went back"})
	})
}

func TestAWatchThatCannotStartTimesOut(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		s.cut()
		failedWith(t, Err(s.Watch(t.Context(), &pb.Watch{Path: "/"}, 3)), pb.Failure_UNAVAILABLE, false)
		s.accept(1, "")
		Equal(t, len(s.sent().Watches), 0)
	})
}

func TestAWatchDoesNotWaitForASilentReplica(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		s.fallSilent()
		go s.Watch(t.Context(), &pb.Watch{Path: "/"}, 3)
		pass(1200 * time.Millisecond)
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
		Equal(t, taken(w), []string{"3 went back", "4a"})
	})
}

func TestANewHistoryOrALowerRevisionIsAGap(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		w := s.watch()
		for _, step := range []struct {
			history, revision int
			resumes           uint64
			gaps              []string
		}{{7, 10, 10, nil}, {7, 20, 10, nil}, {7, 3, 3, []string{"3 went back"}}, {8, 50, 50, []string{"50 new history"}}} {
			s.cut()
			s.nextStream()
			s.reply("opened {session: 1 lease_ms: 12000 history: %d revision: %d}", step.history, step.revision)
			s.expectResumeAfter(step.resumes)
			Equal(t, taken(w), step.gaps)
		}
	})
}

func TestAFirstHistoryIsAGapIfTheSessionDidNotSurvive(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		w := s.watch()
		s.reply("ended {code: SESSION_EXPIRED}")
		s.nextStream()
		s.reply("opened {session: 2 lease_ms: 12000 history: 7 revision: 50}")
		s.expectResumeAfter(50)
		Equal(t, taken(w), []string{"50 new history"})
	})
}

func TestARollbackThatTheCellHasCaughtUpWithIsAGap(t *testing.T) {
	play(t, func(t *testing.T, s *script) {
		w := s.watch()
		reopen := func(opened string, timeline int) sighting {
			s.cut()
			open := s.nextStream()
			s.reply("opened {session: 1 lease_ms: 12000 %s} timeline: %d", opened, timeline)
			return sighting{open.SeenRevision, open.SeenTimeline}
		}
		s.reply("timeline: 5")
		s.emit(12, "a")
		s.reply("timeline: 6 revision: 12")
		Equal(t, reopen("revision: 12 went_back: true", 7), sighting{12, 5})
		s.expectResumeAfter(12)
		Equal(t, taken(w), []string{"12a", "12 went back"})
		Equal(t, reopen("revision: 12", 8), sighting{12, 7})
		Equal(t, taken(w), nil)
		s.reply("timeline: 9 revision: 13")
		Equal(t, reopen("revision: 13", 0), sighting{13, 9})
		s.reply("revision: 14")
		Equal(t, reopen("revision: 14", 0), sighting{14, 0})
	})
}
