package bramah_test

import (
	"context"
	"testing"
	"time"

	"bramah.example/bramah"
	. "bramah.example/bramah/internal/check"
)

func TestASemaphoreGrantsOnlyItsPermits(t *testing.T) {
	ctx, client, dir := setUp(t)
	semaphore := client.Semaphore(dir+"/s", 2)
	first, second := Must(semaphore.Acquire(ctx)), Must(semaphore.TryAcquire(ctx))
	Is(t, Err(semaphore.TryAcquire(ctx)), bramah.ErrLockHeld)
	Is(t, Err(client.TryLock(ctx, dir+"/s")), bramah.ErrLockHeld)
	Says(t, Err(client.Semaphore(dir+"/s", 3).Acquire(ctx)), "with 2 permits, not 3")
	Is(t, Err(client.Semaphore(dir+"/s", 10_001).Acquire(ctx)), bramah.ErrInvalidArgument)
	Is(t, Err(semaphore.Acquire(ctx, bramah.Shared())), bramah.ErrInvalidArgument)

	wait := func(ctx context.Context) func() (*bramah.Permit, error) {
		watch := Must(client.Watch(ctx, dir+"/s", bramah.WithKinds(bramah.EventLockWanted)))
		defer watch.Close()
		result := Async(func() (*bramah.Permit, error) { return semaphore.Acquire(ctx) })
		Must(watch.Next(ctx))
		return result
	}
	impatient, cancel := context.WithCancel(ctx)
	gone := wait(impatient)
	cancel()
	Is(t, Err(gone()), context.Canceled)
	waiter := wait(ctx)
	OK(t, second.Release(ctx))
	Is(t, context.Cause(second.Context()), bramah.ErrClosed)
	third := Must(waiter())
	Equal(t, third.Sequencer().Path, second.Sequencer().Path)

	// The waiters have left the queue, and the last user frees the number.
	OK(t, first.Release(cancelled()))
	OK(t, Must(semaphore.Acquire(ctx)).Release(ctx))
	OK(t, third.Release(ctx))
	Eventually(t, func() bool { return !Must(client.Exists(ctx, dir+"/s/permits")) })
	Must(client.Lock(ctx, dir+"/s"))
}

func TestAPermitIsLostWithTheLockOfItsDirectory(t *testing.T) {
	ctx, client, dir := setUp(t)
	holder, path := cell.Client(t), dir+"/s"
	// Without a confirmation, the cell would wait for a minute.
	soon, cancel := context.WithTimeout(ctx, 35*time.Second)
	defer cancel()
	permit := Must(holder.Semaphore(path, 1).Acquire(ctx))
	watch := Must(client.Watch(ctx, path, bramah.WithKinds(bramah.EventLockWanted)))
	waiter := Async(func() (*bramah.Permit, error) { return holder.Semaphore(path, 1).Acquire(soon) })
	Must(watch.Next(ctx))

	Is(t, permit.Do(soon, func(working context.Context) error {
		acl := Must(client.Stat(ctx, path)).ACL
		OK(t, client.SetACL(ctx, path, bramah.ACL{Read: acl.Read, Write: "nobody", ChangeACL: acl.ChangeACL}))
		<-working.Done()
		OK(t, client.SetACL(ctx, path, acl))
		Is(t, context.Cause(permit.Context()), bramah.ErrLost)
		Is(t, Err(waiter()), bramah.ErrLost)
		Must(holder.Set(ctx, dir+"/other", nil)) // An early confirmation would arrive with this.
		Is(t, Err(client.TryLock(ctx, path)), bramah.ErrLockHeld)
		Is(t, Err(client.TryLock(ctx, path+"/0")), bramah.ErrLockHeld)
		Equal(t, Must(client.Exists(ctx, path+"/permits")), true)
		return nil
	}), bramah.ErrLost)
	Must(client.Lock(soon, path))
	Must(client.Lock(soon, path+"/0"))
	Eventually(t, func() bool { return !Must(client.Exists(ctx, path+"/permits")) })
	Is(t, permit.Release(ctx), bramah.ErrLost)
}
