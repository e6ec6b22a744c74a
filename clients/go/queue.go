package bramah

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"bramah.example/bramah/internal/pb"
	"bramah.example/bramah/internal/session"
)

// recheckQueue is how often TryTake looks whether the queue still has an item while it waits for its turn.
const recheckQueue = 100 * time.Millisecond

// Queue passes items from producers to consumers, in any language. Each item is delivered at most once: if a consumer
// crashes after it has taken an item, that item is gone.
//
// Items are taken in the order of their numbers. An item gets its number before it is written, so those of different
// producers may appear out of order.
type Queue struct {
	client *Client
	path   string
}

// Item is an item that was taken from a [Queue].
type Item struct {
	Number   uint64
	Contents []byte
}

// Queue returns the queue in the directory at path, without contacting the cell.
func (c *Client) Queue(path string) Queue { return Queue{c, path} }

func (q Queue) items() string { return q.path + "/items" }

// Put appends an item of up to 256 KiB, and returns its number.
func (q Queue) Put(ctx context.Context, contents []byte) (uint64, error) {
	number, err := q.client.Counter(q.path+"/last").Add(ctx, 1)
	if err == nil {
		_, err = q.client.Set(ctx, fmt.Sprintf("%s/%019d", q.items(), number), contents, IfGeneration(0), WithParents())
	}
	if err != nil {
		return 0, err
	}
	return uint64(number), nil
}

// Take waits for the first item, through outages and expired sessions. Consumers are served in the order in which they
// asked. An error loses no item unless it matches [ErrMayHaveBeenDone]. For that reason, Take finishes a removal that
// is under way when ctx ends, for up to the client's Timeout, and returns that item.
func (q Queue) Take(ctx context.Context) (Item, error) {
	for {
		item, taken, err := q.takeInTurn(ctx, ctx, q.awaitFirst)
		if taken || err != nil {
			return item, wrap("take from", q.path, err)
		}
	}
}

// TryTake is like Take, but returns false if the queue is empty. It waits only for consumers that are taking an item.
// If it is still not its turn at the deadline, as behind a consumer that was killed, it also returns false.
func (q Queue) TryTake(ctx context.Context) (item Item, taken bool, err error) {
	ctx, cancel := q.client.keeper.WithTimeout(ctx)
	defer cancel()
	for !taken && err == nil {
		if name, err := q.first(ctx); name == "" {
			return item, false, err
		}
		// A consumer that waits for an item keeps the lock of an empty queue.
		waiting, stop := context.WithCancel(ctx)
		go func() {
			for session.Sleep(waiting, recheckQueue) {
				if name, err := q.first(waiting); name == "" && err == nil {
					stop()
				}
			}
		}()
		item, taken, err = q.takeInTurn(ctx, waiting, q.first)
		if stop(); ctx.Err() == nil && errors.Is(err, context.Canceled) {
			err = nil
		}
		if errors.Is(err, ErrLockHeld) {
			return item, false, nil
		}
	}
	return item, taken, wrap("take from", q.path, err)
}

// takeInTurn gets the queue's lock while waiting lasts, and takes the item that find names. It returns neither an item
// nor an error if the caller must try again.
func (q Queue) takeInTurn(ctx, waiting context.Context, find func(context.Context) (string, error)) (Item, bool, error) {
	lock, err := q.client.lock(waiting, q.path+"/lock", lockSettings{wait: true})
	if err = wrap("take from", q.path, err); err != nil {
		if errors.Is(err, ErrSessionExpired) || errors.Is(err, ErrLost) {
			return Item{}, false, nil
		}
		return Item{}, false, takingNothing(err)
	}
	defer lock.handle.Discard()
	name, err := find(ctx)
	if name == "" {
		return Item{}, false, err
	}
	path := q.items() + "/" + name
	number, err := q.numberOf(name)
	if err != nil {
		return Item{}, false, err
	}
	file, err := outlastOutage(ctx, q.client, path, func() (File, error) { return q.client.Get(ctx, path) })
	if err != nil {
		return Item{}, false, ignore(err, ErrNotFound)
	}
	if removed, err := q.remove(ctx, lock, path); !removed {
		return Item{}, false, err
	}
	return Item{number, file.Contents}, true, nil
}

func (q Queue) numberOf(name string) (uint64, error) {
	number, err := strconv.ParseUint(name, 10, 64)
	if err != nil {
		return 0, invalid("%s/%s is not an item of the queue; delete it", q.items(), name)
	}
	return number, nil
}

// takingNothing keeps an uncertain request for the lock from looking like an item that may be lost.
func takingNothing(err error) error {
	failure, ok := errors.AsType[*session.Error](err)
	if !ok || !failure.MayHaveBeenDone {
		return err
	}
	return &session.Error{Failure: &pb.Failure{Code: failure.Code, Message: failure.Message}, Cause: failure.Cause}
}

// remove deletes an item under the lock. While the lock is held, only this client can have deleted the item, so another
// attempt settles an uncertain one.
func (q Queue) remove(ctx context.Context, lock *Lock, path string) (removed bool, err error) {
	var uncertain error
	removal := q.client.Txn().If(Held(lock.Sequencer())).Then(OpDelete(path))
	result, err := outlastOutage(ctx, q.client, path, func() (TxnResult, error) {
		result, err := removal.Commit(context.WithoutCancel(ctx))
		if errors.Is(err, ErrMayHaveBeenDone) {
			uncertain = err
		}
		return result, err
	})
	if gone := errors.Is(err, ErrNotFound); result.Succeeded || gone {
		return result.Succeeded || uncertain != nil, nil
	}
	return false, cmp.Or(uncertain, err)
}

// first returns the name of the first item, or "" if there is none.
func (q Queue) first(ctx context.Context) (string, error) {
	outcome, err := q.client.do(ctx, "list", q.items(), &pb.ReadDirectory{Path: q.items(), Limit: 1})
	if entries := outcome.GetDirectory().GetEntries(); len(entries) > 0 {
		return entries[0].Name, nil
	}
	return "", ignore(err, ErrNotFound)
}

func (q Queue) awaitFirst(ctx context.Context) (string, error) {
	// A busy queue needs no watch.
	if name, err := q.first(ctx); name != "" {
		return name, err
	}
	read := func(string, []*pb.Event) (string, error) { return q.first(ctx) }
	for name, err := range follow(ctx, q.client, q.items(), Subtree(), read, func(a, b string) bool { return a == b }) {
		if name != "" || err != nil {
			return name, err
		}
	}
	return "", ctx.Err()
}
