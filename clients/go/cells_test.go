package bramah_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"bramah.example/bramah"
	"bramah.example/bramah/bramahtest"
	. "bramah.example/bramah/internal/check"
)

// pair is two cells. In a directory that is spread over both, the child a is in east, and b is in west.
type pair struct{ east, west *bramahtest.Cell }

func startPair(t *testing.T) (context.Context, pair, *bramah.Client) {
	t.Parallel()
	p := pair{bramahtest.Start(t), bramahtest.Start(t)}
	introduce(t, p.east, p.west)
	return Context(t), p, p.east.Client(t)
}

func introduce(t *testing.T, to, other *bramahtest.Cell) {
	commandIn(t, to, "cell", "add", other.Name(), other.Addresses()[0])
}

func (p pair) spread(t *testing.T) {
	commandIn(t, p.east, "mount", "add", "/d", p.east.Name(), p.west.Name())
}

func in(cell *bramahtest.Cell, path string) string { return "/ls/" + cell.Name() + path }

func briefly(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	t.Cleanup(cancel)
	return ctx
}

func awaitHit(t *testing.T, cache *bramah.Cache, path, want string) {
	t.Helper()
	Eventually(t, func() bool {
		before := cache.Usage().Misses
		Equal(t, string(Must(cache.Get(t.Context(), path)).Contents), want)
		return cache.Usage().Misses == before
	})
}

func TestCellsAreReachedByName(t *testing.T) {
	ctx, p, client := startPair(t)
	there, path := p.west.Client(t), in(p.west, "/f")
	Equal(t, Must(client.Lock(ctx, "/lock")).Sequencer().Path, in(p.east, "/lock"))
	cache := Must(client.Cache(ctx, in(p.west, "")))
	next := pull(t, Must(client.Watch(ctx, path)).Events())
	for _, text := range []string{"1", "2"} {
		Must(there.Set(ctx, "/f", []byte(text)))
		Equal(t, next().Path, path)
		awaitHit(t, cache, path, text)
	}
	Is(t, Err(cache.Get(ctx, "/f")), bramah.ErrInvalidArgument)
	Is(t, Err(client.Get(ctx, "/f")), bramah.ErrNotFound)
	Says(t, Err(client.Get(ctx, "/ls/nowhere/f")), "not in the list")
	late, cancel := context.WithTimeout(ctx, 0)
	defer cancel()
	for range 20 { // The cell is not to blame for a deadline that has passed already.
		Equal(t, errors.Is(Err(client.Get(late, path)), bramah.ErrUnavailable), false)
	}

	Must(client.Election(path).Campaign(ctx, "me"))
	Equal(t, Must(client.Election(path).Leader(ctx)).Value, "me")
	OK(t, client.CheckSequencer(ctx, Must(client.Election(path).LeaderInfo(ctx)).Sequencer))
	watch := Must(client.Watch(ctx, path))
	OK(t, client.Close())
	Is(t, finalError(watch.Events()), bramah.ErrClosed)
	Is(t, Err(cache.Get(ctx, path)), bramah.ErrClosed)
	Must(there.TryLock(ctx, "/f"))
	Is(t, Err(client.Get(ctx, path)), bramah.ErrClosed)
}

// Guarantee M-1.
func TestCellsGiveNoSecondLockToAStaleMap(t *testing.T) {
	ctx, p, client := startPair(t)
	p.spread(t)
	stale := []*bramah.Client{p.east.Client(t), p.east.Client(t), p.east.Client(t), p.west.Client(t)}
	for _, c := range stale {
		Must(c.List(ctx, "/d"))
	}
	commandIn(t, p.east, "mount", "remove", "/d")
	Must(p.west.Client(t).Set(ctx, "/d/b", nil))
	OK(t, client.Delete(ctx, "/d/b"))
	commandIn(t, p.east, "mount", "add", "/d", p.west.Name())

	sequencer := Must(client.Lock(ctx, "/d/a")).Sequencer()
	Equal(t, sequencer.Path, in(p.west, "/d/a"))
	Is(t, Err(stale[0].TryLock(ctx, "/d/a")), bramah.ErrLockHeld)
	Equal(t, Must(stale[1].Txn().If(bramah.Exists("/d/a")).Then(bramah.OpSet("/d/b", nil)).Commit(ctx)).Succeeded, true)
	for i, c := range stale {
		Equal(t, Must(c.Counter("/d/größe").Add(ctx, 1)), int64(i+1))
		OK(t, c.CheckSequencer(ctx, sequencer))
	}
	sequencer.Path = "/d/a"
	Is(t, client.CheckSequencer(ctx, sequencer), bramah.ErrStaleSequencer)
}

func TestCellsMergeReadsButNoTransactions(t *testing.T) {
	ctx, p, client := startPair(t)
	p.spread(t)
	err := Err(client.Txn().Then(bramah.OpSet("/d/a", nil), bramah.OpSet("/d/b", nil)).Commit(ctx))
	Is(t, err, bramah.ErrInvalidArgument)
	Says(t, err, fmt.Sprintf("/d/a is in %s and /d/b is in %s", p.east.Name(), p.west.Name()))
	Is(t, Err(client.Txn().If(bramah.Guard{}).Then(bramah.Op{}).Commit(ctx)), bramah.ErrInvalidArgument)
	for _, path := range []string{"", "d", "/d/", "/d//b", "/d/\xff", "/ls", "/ls/", "/ls//d", "/ls/\xff/d", "/ls/_x/d", "/ls/other/a", in(p.west, in(p.east, "/a"))} {
		for _, c := range []*bramah.Client{client, cell.Client(t)} {
			Is(t, Err(c.Lock(ctx, path)), bramah.ErrInvalidArgument)
			Is(t, Err(c.Set(ctx, path, nil)), bramah.ErrInvalidArgument)
			Is(t, Err(c.Watch(ctx, path)), bramah.ErrInvalidArgument)
		}
	}
	Equal(t, len(Must(client.List(ctx, "/d"))), 0)

	next := pull(t, Must(client.Watch(ctx, "/d", bramah.Subtree(), bramah.AfterRevision(1))).Events())
	Equal(t, next().Kind, bramah.EventGap)
	names := []string{"a", "b", "größe"}
	for _, name := range names {
		Must(client.Set(ctx, "/d/"+name, nil))
		Equal(t, next().Path, "/d/"+name)
	}
	entries := Must(p.west.Client(t).List(ctx, "/d"))
	Equal(t, []string{entries[0].Name, entries[1].Name, entries[2].Name}, names)
	Equal(t, Must(client.Stat(ctx, "/d")).Children, 3)
}

func TestCellsTakeOverWatchesAndCaches(t *testing.T) {
	ctx, p, client := startPair(t)
	whole, moved := Must(client.Cache(ctx, "/")), Must(client.Cache(ctx, "/d/b"))
	Equal(t, Must(moved.Exists(ctx, "/d/b")), false)
	watch := Must(client.Watch(ctx, "/", bramah.Subtree()))
	p.spread(t)
	Until(t, watch.Events(), func(e bramah.Event) bool { return e.Kind == bramah.EventGap })
	for _, text := range []string{"1", "2"} {
		Eventually(t, func() bool { // Each step of the mount may cause a gap, which may stand for a write.
			Must(client.Set(ctx, "/d/b", []byte(text)))
			return pull(t, watch.Events())().Path == "/d/b"
		})
		Equal(t, string(Must(whole.Get(ctx, "/d/b")).Contents), text)
		awaitHit(t, moved, "/d/b", text)
	}
}

func TestCellsFailAlone(t *testing.T) {
	ctx, p, client := startPair(t)
	p.spread(t)
	here, there := Must(client.Lock(ctx, "/d/a/lock")), Must(client.Lock(ctx, "/d/b/lock"))
	Must(client.Ephemeral(ctx, "/d/b/alive", []byte("yes")))
	commandIn(t, p.west, "session", "end", fmt.Sprint(Must(client.SessionFor(ctx, "/d/b")).ID))
	client.MkdirAll(ctx, "/d/b") // The client learns of it from its next command.
	Eventually(t, func() bool { return there.Context().Err() != nil })
	OK(t, here.Context().Err())
	awaitContents(t, client, "/d/b/alive", "yes")

	next := pull(t, Must(client.Watch(ctx, "/d", bramah.Subtree(), bramah.WithKinds(bramah.EventCreated))).Events())
	p.west.Kill(0)
	late := p.east.Client(t)
	waiting := Async(func() (int64, error) { return late.Counter("/d/b/n").Add(ctx, 1) })
	err := Err(client.Get(briefly(t), "/d/b/n"))
	Is(t, err, bramah.ErrUnavailable)
	Says(t, err, p.west.Name())
	Is(t, Err(client.List(briefly(t), "/d")), bramah.ErrUnavailable)
	Must(late.Set(ctx, "/d/a/f", nil))
	Equal(t, next().Path, "/d/a/f")
	p.west.Restart(t, 0)
	Equal(t, Must(waiting()), 1)
	Equal(t, next().Path, "/d/b/n")

	p.east.Kill(0)
	Equal(t, Must(client.Counter("/d/b/n").Add(ctx, 1)), 2)
	p.east.Restart(t, 0)
}

func TestCellsKeepWatchingTheirOwnPartOfAClosedMount(t *testing.T) {
	ctx, p, client := startPair(t)
	commandIn(t, p.east, "mount", "add", "/d/b", p.west.Name())
	next := pull(t, Must(client.Watch(ctx, "/d", bramah.Subtree())).Events())
	there := p.west.Client(t)
	found := Must(there.Get(ctx, "/ls/_map"))
	closed := strings.Replace(string(found.Contents), "mount active", "mount closed", 1)
	Must(there.Set(ctx, "/ls/_map", []byte(closed), bramah.IfGeneration(found.Generation)))
	for number := range 5 { // The other part ends at some point meanwhile.
		path := fmt.Sprint("/d/a/", number)
		Must(client.Set(ctx, path, nil, bramah.WithParents()))
		for next().Path != path {
		}
		Err(client.Stat(briefly(t), "/d/b/x"))
	}
}

func TestCellsAreToldFromTheirNamesakes(t *testing.T) {
	ctx, p, _ := startPair(t)
	p.spread(t)
	third, namesake := bramahtest.Start(t), bramahtest.Start(t, bramahtest.WithName(p.west.Name()))
	introduce(t, third, p.east)
	introduce(t, third, namesake)
	client := third.Client(t)
	watch := Must(client.Watch(ctx, in(p.west, "/f")))
	Says(t, Err(client.TryLock(ctx, in(p.east, "/d/b"))), "knows another cell named")

	introduce(t, third, p.west)
	Must(client.TryLock(ctx, in(p.east, "/d/b")))
	next := pull(t, watch.Events())
	Equal(t, next().Reason, bramah.GapMountChanged)
	Must(p.west.Client(t).Set(ctx, "/f", nil))
	Equal(t, next().Path, in(p.west, "/f"))
}

func TestCellsThatCannotServeDoNothing(t *testing.T) {
	ctx, p, client := startPair(t)
	text := fmt.Sprintf("self %[1]s 0\ncell %[2]s 1 %[3]s\nmount closed %[1]s %[2]s /d\n", p.east.Name(), p.west.Name(), p.west.Addresses()[0])
	Must(client.Set(ctx, "/ls/_map", []byte(text), bramah.IfGeneration(Must(client.Get(ctx, "/ls/_map")).Generation)))
	Says(t, Err(client.Set(ctx, in(p.west, "/f"), nil)), "restored or replaced")
	Eventually(t, func() bool { // On a stalled machine, the deadline may pass during an attempt.
		err := Err(client.Set(briefly(t), "/d/a", nil))
		Is(t, err, bramah.ErrUnavailable)
		return !errors.Is(err, bramah.ErrMayHaveBeenDone)
	})
}

func TestCellsThatHaveLostAMountRefuseIt(t *testing.T) {
	ctx, p, client := startPair(t)
	p.spread(t)
	there := p.west.Client(t)
	cells, mount, _ := strings.Cut(string(Must(there.Get(ctx, "/ls/_map")).Contents), "mount active")
	for _, text := range []string{cells + "mount closed" + mount, cells} {
		Must(there.Set(ctx, "/ls/_map", []byte(text), bramah.IfGeneration(Must(there.Get(ctx, "/ls/_map")).Generation)))
	}
	Is(t, Err(client.Set(briefly(t), "/d/b", nil)), bramah.ErrUnavailable)
}

func TestCellsMayBeNamedAtAFence(t *testing.T) {
	var fence bramah.Fence
	do := func(text string) error {
		return fence.Do(Must(bramah.ParseSequencer(text)), func() error { return nil })
	}
	OK(t, do("/a#x5.1"))
	OK(t, do("/ls/east/a#x5.2"))
	Is(t, do("/a#x5.1"), bramah.ErrStaleSequencer)
	OK(t, do("/a#x5.3"))
	Is(t, do("/ls/west/a#x9.1"), bramah.ErrInvalidArgument)
}

// relay forwards connections to an address until the returned function is called.
func relay(t *testing.T, target string) (string, func()) {
	listener := Must(net.Listen("tcp", "127.0.0.1:0"))
	ctx, stop := context.WithCancel(t.Context())
	context.AfterFunc(ctx, func() { _ = listener.Close() })
	go func() {
		for near, err := listener.Accept(); err == nil; near, err = listener.Accept() {
			context.AfterFunc(ctx, func() { _ = near.Close() })
			if far, err := net.Dial("tcp", target); err == nil {
				go func() { _, _ = io.Copy(near, far) }()
				go func() { _, _ = io.Copy(far, near); _ = far.Close() }()
			}
		}
	}()
	return listener.Addr().String(), stop
}

func TestALockSurvivesWhenAllReplicasOfItsCellMove(t *testing.T) {
	ctx, p, _ := startPair(t)
	old, stop := relay(t, p.west.Addresses()[0])
	moved, _ := relay(t, p.west.Addresses()[0])
	commandIn(t, p.east, "cell", "add", p.west.Name(), old)
	config := p.east.Config()
	config.FixedAddresses, config.Lease = true, time.Minute
	client := Must(bramah.Connect(ctx, config))
	t.Cleanup(func() { _ = client.Close() })
	lock := Must(client.Lock(ctx, in(p.west, "/lock")))
	stop()
	commandIn(t, p.east, "cell", "add", p.west.Name(), moved)
	soon, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	OK(t, lock.Unlock(soon))
	Must(client.Lock(soon, in(p.west, "/lock")))
}
