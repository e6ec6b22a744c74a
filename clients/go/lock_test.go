package bramah_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"bramah.example/bramah"
	. "bramah.example/bramah/internal/check"
)

// queueUp returns once the client waits for the lock.
func queueUp(ctx context.Context, t *testing.T, client *bramah.Client, path string) func() (*bramah.Lock, error) {
	watch := Must(client.Watch(ctx, path, bramah.WithKinds(bramah.EventLockWanted)))
	defer watch.Close()
	result := Async(func() (*bramah.Lock, error) { return client.Lock(ctx, path) })
	Until(t, watch.Events(), func(bramah.Event) bool { return true })
	return result
}

func TestLocksAreFairAmongGoroutinesAndSkipCancelledWaiters(t *testing.T) {
	ctx, client, dir := setUp(t)
	path := dir + "/a/lock"
	first := Must(client.Lock(ctx, path))
	impatient, cancel := context.WithCancel(ctx)
	gone, second, third := queueUp(impatient, t, client, path), queueUp(ctx, t, client, path), queueUp(ctx, t, client, path)
	cancel()
	Is(t, Err(gone()), context.Canceled)
	OK(t, first.Unlock(first.Context()))
	Is(t, context.Cause(first.Context()), bramah.ErrClosed)
	holder := Must(second())

	// A repeated Unlock must not release a later acquisition by the same session.
	OK(t, first.Unlock(ctx))
	OK(t, client.CheckSequencer(ctx, holder.Sequencer()))
	Is(t, client.CheckSequencer(ctx, first.Sequencer()), bramah.ErrStaleSequencer)

	OK(t, holder.Unlock(cancelled()))
	OK(t, Must(third()).Context().Err())
}

func TestUnlockAcceptsAContextDerivedFromTheLock(t *testing.T) {
	ctx, client, dir := setUp(t)
	lock := Must(client.Lock(ctx, dir))
	working, cancel := context.WithTimeout(lock.Context(), time.Minute)
	defer cancel()
	OK(t, lock.Unlock(working))
	Is(t, client.CheckSequencer(ctx, lock.Sequencer()), bramah.ErrStaleSequencer)
}

func TestSharedLocksOnADirectoryOutliveTheirAcquiringContext(t *testing.T) {
	ctx, client, dir := setUp(t)
	acquiring, cancel := context.WithCancel(ctx)
	lock := Must(client.Lock(acquiring, "/ls/local"+dir, bramah.Shared()))
	cancel()
	Equal(t, Must(client.TryLock(ctx, dir, bramah.Shared())).Sequencer(), lock.Sequencer())
	Is(t, Err(client.TryLock(ctx, dir)), bramah.ErrLockHeld)
	OK(t, lock.Context().Err())
	command(t, "txn", "--if", "held "+lock.Sequencer().String(), "--then", "incr "+dir+"/n 1")
}

func TestHoldersAndWaitersLearnOfALoss(t *testing.T) {
	ctx, client, dir := setUp(t)
	for reason, lose := range map[error]func(){
		bramah.ErrLost:           func() { OK(t, client.Delete(ctx, dir)) },
		bramah.ErrSessionExpired: func() { expire(t, client) },
	} {
		lock := Must(client.Lock(ctx, dir))
		waiter := queueUp(ctx, t, client, dir)
		lose()
		Is(t, Err(waiter()), reason)
		Eventually(t, func() bool { return lock.Context().Err() != nil })
		Is(t, context.Cause(lock.Context()), reason)
		Is(t, lock.Revalidate(ctx), reason)
		Is(t, lock.Unlock(ctx), reason)
		Equal(t, Must(client.Txn().If(bramah.Held(lock.Sequencer())).Commit(ctx)).Succeeded, false)
	}
}

func TestLockDelayFollowsAnExpiryButNotAClose(t *testing.T) {
	ctx, client, dir := setUp(t)
	other := cell.Client(t)
	Must(other.Lock(ctx, dir, bramah.WithLockDelay(time.Minute)))
	if err := other.Close(); err != nil {
		t.Log(err)
	}
	soon, cancel := context.WithTimeout(ctx, 50*time.Second)
	defer cancel()
	Must(client.Lock(soon, dir, bramah.WithLockDelay(time.Minute)))
	expire(t, client)
	Is(t, Err(client.TryLock(ctx, dir)), bramah.ErrLockHeld)
}

func TestElection(t *testing.T) {
	ctx, client, dir := setUp(t)
	election := client.Election(dir + "/leader")
	observed := pull(t, election.Observe(ctx))
	Equal(t, observed(), bramah.Leader{})
	first := Must(election.Campaign(ctx, "a"))
	Equal(t, observed(), bramah.Leader{Term: first.Term(), Value: "a"})
	OK(t, first.Proclaim(ctx, "b"))
	Equal(t, observed(), bramah.Leader{Term: first.Term(), Value: "b"})
	Equal(t, command(t, "elect", dir+"/leader", "--observe", "--lines", "1"), fmt.Sprintln("b leads in term", first.Term()))
	OK(t, first.Resign(ctx))
	Equal(t, observed(), bramah.Leader{})
	Is(t, first.Proclaim(ctx, "c"), bramah.ErrLost)

	// A candidate that cannot publish its value must not keep the lock.
	Is(t, Err(election.Campaign(ctx, strings.Repeat("x", 1<<20))), bramah.ErrTooLarge)
	Is(t, Err(election.Campaign(ctx, "d", bramah.Shared())), bramah.ErrInvalidArgument)
	Equal(t, Must(election.Campaign(ctx, "d")).Term(), first.Term()+2)
}

func TestSequencerText(t *testing.T) {
	want, got := bramah.Sequencer{Path: "/a#b", Instance: 12, Generation: 3, Shared: true}, bramah.Sequencer{}
	OK(t, json.Unmarshal(Must(json.Marshal(want)), &got))
	Equal(t, got, want)
	for _, text := range []string{"", "/a", "a#x1.1", "/a#", "/a#y1.1", "/a#x1", "/a#x-1.1", "/a#x1.1z"} {
		Is(t, Err(bramah.ParseSequencer(text)), bramah.ErrInvalidArgument)
	}
}

func TestFenceRejectsOlderSequencers(t *testing.T) {
	var fence bramah.Fence
	actions := 0
	try := func(text string) error {
		return fence.Do(Must(bramah.ParseSequencer(text)), func() error { actions++; return nil })
	}
	OK(t, errors.Join(try("/a#x1.9"), try("/a#x2.2"), try("/a#x2.2")))
	Is(t, try("/a#x2.1"), bramah.ErrStaleSequencer)
	Is(t, try("/a#x1.9"), bramah.ErrStaleSequencer)
	Is(t, try("/b#x9.9"), bramah.ErrInvalidArgument)
	Equal(t, actions, 3)
}

func TestWorkUnderALockEndsWithItsCallerOrItsLock(t *testing.T) {
	ctx, client, dir := setUp(t)
	lock := Must(client.Lock(ctx, dir+"/f"))
	Is(t, lock.Do(cancelled(), context.Context.Err), context.Canceled)
	bound, cancel := lock.Bind(ctx)
	defer cancel()
	OK(t, bound.Err())
	Is(t, lock.Do(ctx, func(working context.Context) error {
		OK(t, client.Delete(ctx, dir+"/f"))
		<-working.Done()
		return nil
	}), bramah.ErrLost)
	Is(t, context.Cause(bound), bramah.ErrLost)
	Is(t, lock.Do(ctx, func(context.Context) error { panic("the work ran without the lock") }), bramah.ErrLost)
}

func TestALockedItemIsDeletedAndNotCreatedAgain(t *testing.T) {
	ctx, client, dir := setUp(t)
	item := dir + "/item"
	Must(client.Set(ctx, item, nil))
	Is(t, Must(client.Lock(ctx, dir+"/shared", bramah.Shared())).UnlockAndDelete(ctx), bramah.ErrInvalidArgument)
	lock := Must(client.Lock(ctx, item, bramah.MustExist()))
	waiter := queueUp(ctx, t, client, item)
	OK(t, lock.Do(ctx, func(working context.Context) error {
		derived, cancel := context.WithCancel(working)
		defer cancel()
		return lock.UnlockAndDelete(derived)
	}))
	Is(t, Err(waiter()), bramah.ErrLost)
	Says(t, Err(waiter()), "deleted while this client waited")
	OK(t, lock.Unlock(ctx))
	Is(t, Err(client.Lock(ctx, item, bramah.MustExist())), bramah.ErrNotFound)
}

func TestAnEphemeralLockFileLastsWhileItIsUsed(t *testing.T) {
	ctx, client, dir := setUp(t)
	first := Must(client.Lock(ctx, dir+"/user", bramah.WithEphemeralFile()))
	second := queueUp(ctx, t, client, dir+"/user")
	OK(t, first.Unlock(ctx))
	OK(t, Must(second()).Unlock(ctx))
	Equal(t, Must(client.Exists(ctx, dir+"/user")), false)
}

func TestALockPassesOnWhenTheWorkOfARevokedSessionHasStopped(t *testing.T) {
	ctx, client, dir := setUp(t)
	holder := cell.Client(t)
	lock := Must(holder.Lock(ctx, dir))
	// The lease of a minute would last beyond this.
	soon, cancel := context.WithTimeout(ctx, 35*time.Second)
	defer cancel()
	waiter := queueUp(soon, t, client, dir)
	var ended sync.WaitGroup
	defer ended.Wait()
	err := lock.Do(ctx, func(working context.Context) error {
		ended.Go(func() { endSession(t, Must(holder.SessionFor(ctx, dir)).ID) })
		<-working.Done()
		OK(t, client.CheckSequencer(ctx, lock.Sequencer()))
		return nil
	})
	Is(t, err, bramah.ErrSessionRevoked, bramah.ErrSessionExpired)
	Says(t, err, "an operator ended the session")
	OK(t, Err(waiter()))
}

func TestADeletedLockPassesOnWhenItsWorkHasStopped(t *testing.T) {
	ctx, client, dir := setUp(t)
	holder := cell.Client(t)
	// Without a confirmation, the cell would wait for a minute.
	soon, cancel := context.WithTimeout(ctx, 35*time.Second)
	defer cancel()
	for path, do := range map[string]func(context.Context, func(context.Context) error) error{
		dir + "/lock":      Must(holder.Lock(ctx, dir+"/lock")).Do,
		dir + "/semaphore": Must(holder.Semaphore(dir+"/semaphore", 2).Acquire(ctx)).Do,
	} {
		Is(t, do(ctx, func(working context.Context) error {
			OK(t, client.DeleteTree(ctx, path))
			<-working.Done()
			Must(holder.Set(ctx, path, nil)) // An early confirmation would arrive with this.
			Is(t, Err(client.TryLock(ctx, path)), bramah.ErrLockHeld)
			return nil
		}), bramah.ErrLost)
		OK(t, Err(client.Lock(soon, path)))
	}
}
