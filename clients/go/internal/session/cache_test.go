package session

import (
	"testing"
	"time"

	. "bramah.example/bramah/internal/check"
	"bramah.example/bramah/internal/pb"
)

func (s *script) miss(path string) {
	ctx := s.t.Context()
	go s.Fill(ctx, "/", path, Stat, func() (*pb.Outcome, error) { return s.Do(ctx, &pb.GetStat{Path: path}) })
}

func (s *script) has(path string) bool { return s.Cached(path, Stat) != nil }

// playCached starts a test with /a in the cache.
func playCached(t *testing.T, test func(*testing.T, *script)) {
	play(t, func(t *testing.T, s *script) {
		s.miss("/a")
		s.answer("done {}")
		s.expectNumbers() // The read waits for its registration.
		pass(100 * time.Millisecond)
		s.reply("cache {epoch: 1 number: 1 registered: true lease_ms: 4000}")
		s.answer("stat {}")
		Equal(t, s.has("/a"), true)
		test(t, s)
	})
}

func TestWhatDropsAnEntry(t *testing.T) {
	for _, message := range []string{
		`cache {epoch: 1 number: 2 invalidated: "/a"}`,
		`cache {epoch: 1 number: 3 lease_ms: 4000}`,
		`cache {epoch: 1 number: 2 registered: true}`,
		`cache {epoch: 1 reset: true}`,
		`leader {replica: 1 term: 2}`,
		`ended {code: SESSION_EXPIRED}`,
	} {
		playCached(t, func(t *testing.T, s *script) {
			if s.reply("%s", message); s.has("/a") {
				t.Errorf("the entry survived %s", message)
			}
		})
	}
}

func TestTheCacheLeaseCountsFromTheRequest(t *testing.T) {
	playCached(t, func(t *testing.T, s *script) {
		s.cut()
		pass(3399 * time.Millisecond)
		Equal(t, s.has("/a"), true)
		pass(time.Millisecond)
		Equal(t, s.has("/a"), false)
		s.accept(1, "")
		Equal(t, s.sent().Cache.GetEpoch(), 2)
	})
}

func TestTheCacheLeaseIsRenewedUntilTheLeaderStopsAnswering(t *testing.T) {
	playCached(t, func(t *testing.T, s *script) {
		for number := 2; number < 6; number++ {
			pass(1400 * time.Millisecond)
			Equal(t, s.sent().Cache.GetRenew(), true)
			s.reply("cache {epoch: 1 number: %d lease_ms: 4000}", number)
			Equal(t, s.has("/a"), true)
		}
		pass(4 * time.Second)
		Equal(t, s.sent().Cache.GetEpoch(), 2)
	})
}

func TestAReadFromAnEarlierRegistrationIsNotStored(t *testing.T) {
	playCached(t, func(t *testing.T, s *script) {
		s.miss("/b")
		s.reply("cache {epoch: 1 number: 2 registered: true}")
		s.expectNumbers(3)
		s.reply(`cache {epoch: 1 number: 3 invalidated: "/b"}`)
		Equal(t, s.sent().Cache.GetAcknowledged(), 3)
		s.miss("/b")
		s.reply("cache {epoch: 1 number: 4 registered: true} answers {number: 3 outcome {stat {}}}")
		Equal(t, s.has("/b"), false)
		s.answer("stat {}")
		Equal(t, s.has("/b"), true)
	})
}

func TestARefusedPathIsReadWithoutCaching(t *testing.T) {
	playCached(t, func(t *testing.T, s *script) {
		s.miss("/b")
		s.reply("cache {epoch: 1 number: 2 registered: false}")
		s.answer("stat {}")
		Equal(t, s.has("/b"), false)
	})
}

func TestUnusedEntriesAreEvictedAndReported(t *testing.T) {
	playCached(t, func(t *testing.T, s *script) {
		for i, path := range []string{"/b", "/c", "/d"} {
			s.miss(path)
			s.reply("cache {epoch: 1 number: %d registered: true}", i+2)
			s.answer("stat {}")
		}
		Equal(t, []bool{s.has("/a"), s.has("/b"), s.has("/d")}, []bool{true, false, true})
		s.miss("/b")
		Equal(t, s.sent().Cache.Evicted, nil)
		s.reply("cache {epoch: 1 number: 5 registered: true}")
		pass(1400 * time.Millisecond)
		Equal(t, s.sent().Cache.Evicted, []string{"/c"})
	})
}

func TestClosingTellsTheLeaderThatTheCacheIsEmpty(t *testing.T) {
	playCached(t, func(t *testing.T, s *script) {
		closed := Async(func() (any, error) { return nil, s.Close() })
		last := s.sent()
		Equal(t, last.End, true)
		Equal(t, last.Cache.GetEpoch(), 2)
		s.reply("ended {code: SESSION_EXPIRED}")
		OK(t, Err(closed()))
	})
}

func TestANewSessionDeclaresItsSubtreeAgain(t *testing.T) {
	playCached(t, func(t *testing.T, s *script) {
		s.reply("ended {code: SESSION_EXPIRED}")
		s.accept(2, "")
		s.miss("/a")
		Equal(t, s.answer("done {}").GetDeclareCache().GetPath(), "/")
		Equal(t, s.sent().Cache.GetRegister(), []string{"/a"})
	})
}

func TestEvictedPathsAreReportedAtOnce(t *testing.T) {
	playCached(t, func(t *testing.T, s *script) {
		s.Evict(func(path string) bool { return path == "/a" })
		Equal(t, s.has("/a"), false)
		Equal(t, s.sent().Cache.GetEvicted(), []string{"/a"})
	})
}
