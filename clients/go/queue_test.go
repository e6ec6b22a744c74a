package bramah_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"

	"bramah.example/bramah"
	. "bramah.example/bramah/internal/check"
	"bramah.example/bramah/internal/pb"
)

func TestAQueueDeliversEachItemOnceAndInOrder(t *testing.T) {
	ctx, client, dir := setUp(t)
	queue := client.Queue(dir)
	_, taken, err := queue.TryTake(ctx)
	OK(t, err)
	Equal(t, taken, false)

	// A consumer waits through the expiry of its session.
	other := cell.Client(t)
	locked := Must(client.Watch(ctx, dir+"/lock", bramah.WithKinds(bramah.EventLockAcquired)))
	waiter := Async(func() (bramah.Item, error) { return other.Queue(dir).Take(ctx) })
	Must(locked.Next(ctx))
	expire(t, other)
	Equal(t, Must(queue.Put(ctx, []byte("a"))), 1)
	Equal(t, Must(waiter()), bramah.Item{Number: 1, Contents: []byte("a")})

	var consumers []func() (bramah.Item, error)
	for range 4 {
		Must(queue.Put(ctx, nil))
		consumers = append(consumers, Async(func() (bramah.Item, error) { return queue.Take(ctx) }))
	}
	var numbers []uint64
	for _, consumer := range consumers {
		numbers = append(numbers, Must(consumer()).Number)
	}
	Equal(t, slices.Sorted(slices.Values(numbers)), []uint64{2, 3, 4, 5})

	Must(queue.Put(ctx, nil))
	Must(queue.Put(ctx, nil))
	item, _, err := queue.TryTake(ctx)
	OK(t, err)
	Equal(t, item.Number, 6)
	Equal(t, Must(client.List(ctx, dir+"/items"))[0].Name, fmt.Sprintf("%019d", 7))
}

func TestTryTakeStopsWaitingWhenAnotherConsumerHasEmptiedTheQueue(t *testing.T) {
	ctx, client, dir := setUp(t)
	Must(client.Queue(dir).Put(ctx, nil))
	Must(client.Lock(ctx, dir+"/lock"))
	wanted := Must(client.Watch(ctx, dir+"/lock", bramah.WithKinds(bramah.EventLockWanted)))
	result := Async(func() (bool, error) {
		_, taken, err := client.Queue(dir).TryTake(ctx)
		return taken, err
	})
	Must(wanted.Next(ctx))
	OK(t, client.DeleteTree(ctx, dir+"/items"))
	Equal(t, Must(result()), false)
}

func TestTryTakeFindsNoItemBehindAStuckConsumer(t *testing.T) {
	ctx, client, dir := setUp(t)
	Must(client.Queue(dir).Put(ctx, nil))
	Must(client.Lock(ctx, dir+"/lock"))
	// A deadline that comes before the cell's answers is still an error.
	for limit := 100 * time.Millisecond; ; limit *= 2 {
		limited, cancel := context.WithTimeout(ctx, limit)
		_, taken, err := client.Queue(dir).TryTake(limited)
		cancel()
		if !errors.Is(err, bramah.ErrUnavailable) || ctx.Err() != nil {
			OK(t, err)
			Equal(t, taken, false)
			return
		}
	}
}

func TestAConsumerThatIsCancelledDuringTheRemovalGetsItsItem(t *testing.T) {
	ctx, client, dir := setUp(t)
	Must(client.Queue(dir).Put(ctx, nil))
	taking, cancel := context.WithCancel(ctx)
	defer cancel()
	config := cell.Config()
	config.Hooks.Call = func(_ context.Context, call bramah.Call) (string, func(time.Duration, error)) {
		if call.Operation == "txn" {
			cancel()
		}
		return "", nil
	}
	consumer := Must(bramah.Connect(ctx, config))
	defer consumer.Close()
	Equal(t, Must(consumer.Queue(dir).Take(taking)).Number, 1)
	Is(t, taking.Err(), context.Canceled)
}

func TestAConsumerThatHasLostTheLockTakesNothing(t *testing.T) {
	ctx, client, dir := setUp(t)
	Must(client.Queue(dir).Put(ctx, nil))
	taking, cancel := context.WithCancel(ctx)
	defer cancel()
	loseLock := sync.OnceFunc(func() {
		OK(t, client.Delete(ctx, dir+"/lock"))
		cancel() // Otherwise the consumer would get the lock again.
	})
	config := cell.Config()
	config.Hooks.Call = func(_ context.Context, call bramah.Call) (string, func(time.Duration, error)) {
		if call.Operation == "txn" {
			loseLock()
		}
		return "", nil
	}
	consumer := Must(bramah.Connect(ctx, config))
	defer consumer.Close()
	Is(t, Err(consumer.Queue(dir).Take(taking)), context.Canceled)
	Equal(t, len(Must(client.List(ctx, dir+"/items"))), 1)
}

// doubtfulStream turns the answer to each successful transaction into a timeout.
type doubtfulStream struct{ grpc.ClientStream }

func (s doubtfulStream) RecvMsg(message any) error {
	err := s.ClientStream.RecvMsg(message)
	reply, _ := message.(*pb.SessionReply)
	for _, answer := range reply.GetAnswers() {
		if answer.Outcome.GetTxn() != nil {
			answer.Outcome.Outcome = &pb.Outcome_Failure{Failure: &pb.Failure{Code: pb.Failure_DEADLINE_EXCEEDED, MayHaveBeenDone: true}}
		}
	}
	return err
}

func TestAConsumerSettlesAnUncertainRemoval(t *testing.T) {
	ctx, client, dir := setUp(t)
	Must(client.Queue(dir).Put(ctx, nil))
	Must(client.Queue(dir).Put(ctx, nil))
	config := cell.Config()
	config.DialOptions = []grpc.DialOption{grpc.WithChainStreamInterceptor(func(ctx context.Context, desc *grpc.StreamDesc,
		conn *grpc.ClientConn, method string, next grpc.Streamer, options ...grpc.CallOption,
	) (grpc.ClientStream, error) {
		stream, err := next(ctx, desc, conn, method, options...)
		return doubtfulStream{stream}, err
	})}
	consumer := Must(bramah.Connect(ctx, config))
	defer consumer.Close()
	Equal(t, Must(consumer.Queue(dir).Take(ctx)).Number, 1)
	Equal(t, len(Must(client.List(ctx, dir+"/items"))), 1)
}
