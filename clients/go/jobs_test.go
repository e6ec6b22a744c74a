package bramah_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"bramah.example/bramah"
	. "bramah.example/bramah/internal/check"
)

func TestCloseHandsOnNoLockWhoseWorkStillRuns(t *testing.T) {
	ctx, other, dir := setUp(t)
	client := cell.Client(t)
	lock := Must(client.Lock(ctx, dir+"/l"))
	waiter := Async(func() (*bramah.Lock, error) { return client.Lock(ctx, dir+"/l") })
	var closed func() (any, error)
	Is(t, lock.Do(ctx, func(working context.Context) error {
		closed = Async(func() (any, error) { return nil, client.Close() })
		<-working.Done()
		Is(t, Err(waiter()), bramah.ErrClosed)
		OK(t, Err(client.Set(ctx, dir+"/result", nil)))
		Is(t, Err(other.TryLock(ctx, dir+"/l")), bramah.ErrLockHeld)
		return nil
	}), bramah.ErrClosed)
	Must(closed())
	Must(other.TryLock(ctx, dir+"/l"))
}

func TestEphemeralLocksLeaveNothingAndAFileInTheWayIsNamed(t *testing.T) {
	ctx, client, dir := setUp(t)
	lock := Must(client.Lock(ctx, dir+"/orders/7/pay", bramah.WithEphemeralFile()))
	Says(t, Err(client.Lock(ctx, dir+"/orders/7/pay/card")), "/orders/7/pay is a file")
	OK(t, lock.Unlock(ctx))
	Equal(t, Must(client.Exists(ctx, dir+"/orders")), false)
}

func TestAFailedJobIsNotRepeatedInItsPeriod(t *testing.T) {
	ctx, client, dir := setUp(t)
	failure, century := errors.New("failure"), 100*365*24*time.Hour
	job := func(context.Context, bramah.Sequencer) error { return failure }
	Is(t, Err(client.OncePer(ctx, dir+"/job", century, job)), failure)
	Equal(t, Must(client.OncePer(ctx, dir+"/job", century, job)), false)
	Equal(t, strings.Contains(string(Must(client.Get(ctx, dir+"/job.last-run")).Contents), `result: failed: "failure"`), true)
	Must(client.Set(ctx, dir+"/job", []byte("started 99999999999999")))
	Says(t, Err(client.OncePer(ctx, dir+"/job", century, job)), "in the future")
}

func TestWorkersFinishEachItemOnceAfterAFailedAttempt(t *testing.T) {
	ctx, client, dir := setUp(t)
	queue, failure := client.WorkQueue(dir+"/q"), errors.New("failure")
	var finished [12]atomic.Int32
	var workers sync.WaitGroup
	for range finished {
		workers.Go(func() {
			Must(queue.Put(ctx, nil))
			for err := failure; err == failure; {
				delivery := Must(queue.Take(ctx))
				err = delivery.Do(ctx, func(context.Context) error {
					if delivery.Attempt == 1 {
						return failure
					}
					finished[delivery.Number-1].Add(1)
					return nil
				})
			}
		})
	}
	workers.Wait()
	for i := range finished {
		Equal(t, finished[i].Load(), 1)
	}
	Equal(t, len(Must(client.List(ctx, dir+"/q/items"))), 0)
}

func TestADelayedItemHoldsUpNoOtherAndAStopIsNoAttempt(t *testing.T) {
	ctx, client, dir := setUp(t)
	queue := client.WorkQueue(dir + "/q")
	Must(queue.Put(ctx, []byte("bad")))
	Must(queue.Put(ctx, []byte("long")))
	queue.RetryDelay = time.Hour
	failure := errors.New("failure")
	Is(t, Must(queue.Take(ctx)).Do(ctx, func(context.Context) error { return failure }), failure)
	running, stop := context.WithCancel(ctx)
	defer stop()
	Is(t, Must(queue.Take(ctx)).Do(running, func(context.Context) error { stop(); return failure }), failure)
	OK(t, Must(queue.Take(ctx)).Requeue(ctx))
	queue.RetryDelay = 50 * time.Millisecond
	OK(t, Must(queue.Take(ctx)).GiveBack(ctx))
	delivery := Must(queue.Take(ctx))
	Equal(t, string(delivery.Contents), "long")
	Equal(t, delivery.Attempt, 2)
	OK(t, delivery.Ack(ctx))
	Equal(t, len(Must(client.List(ctx, dir+"/q/delays"))), 1)
}

func TestAStrayFileOrADeletedItemStopsNoWorker(t *testing.T) {
	ctx, client, dir := setUp(t)
	queue := client.WorkQueue(dir + "/q")
	Must(queue.Put(ctx, nil))
	Must(client.Set(ctx, dir+"/q/items/-stray", nil))
	OK(t, client.Mkdir(ctx, dir+"/q/items/-folder"))
	delivery := Must(queue.Take(ctx))
	OK(t, client.DeleteTree(ctx, dir+"/q/items"))
	OK(t, delivery.Ack(ctx))
	Equal(t, len(Must(client.List(ctx, dir+"/q/attempts"))), 0)
	Equal(t, Must(client.Exists(ctx, dir+"/q/failed/-stray")), true)
}

func TestAFileCopyAnswersWithoutTheCell(t *testing.T) {
	ctx, other, dir := setUp(t)
	client := cell.Client(t)
	settings := Must(client.FollowFile(ctx, dir+"/f"))
	Equal(t, settings.Current().Exists(), false)
	Must(other.Set(ctx, dir+"/f", []byte("on")))
	Eventually(t, func() bool { return settings.Current().Exists() })
	OK(t, client.Close())
	Eventually(t, func() bool { return settings.Err() != nil })
	Equal(t, string(settings.Current().Contents), "on")
}
