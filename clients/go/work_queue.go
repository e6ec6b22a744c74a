package bramah

import (
	"context"
	"errors"
	"fmt"
	"path"
	"time"

	"bramah.example/bramah/internal/session"
)

const (
	idleLines    = 2         // The first worker of each line watches. A dead process holds up only its own line.
	longestDelay = time.Hour // A delay stops growing here.
)

// WorkQueue is a queue with acknowledgements, for producers and workers in any language. One worker at a time has an
// item. It is delivered again if that worker gives it back or dies, so it can be worked on twice. Workers do not wait
// for each other, so the order is only roughly kept.
type WorkQueue struct {
	// MaxAttempts is how often an item is delivered. The next worker then moves it to the queue's directory "failed".
	MaxAttempts int
	// LockDelay is how long an item waits after this client's session has expired with it, up to a minute.
	LockDelay time.Duration
	// RetryDelay is how long an item waits after its first attempt has failed, while the workers go on with others.
	// The time doubles with each attempt, up to an hour.
	RetryDelay time.Duration

	queue Queue
}

// WorkQueue returns the work queue in the directory at path, with 5 attempts, without contacting the cell.
func (c *Client) WorkQueue(path string) WorkQueue {
	return WorkQueue{MaxAttempts: 5, queue: c.Queue(path)}
}

// Put appends an item of up to 256 KiB, and returns its number.
func (q WorkQueue) Put(ctx context.Context, contents []byte) (uint64, error) {
	return q.queue.Put(ctx, contents)
}

// Take waits for an item, through outages and expired sessions. An error loses no item, but may use up an attempt.
func (q WorkQueue) Take(ctx context.Context) (*Delivery, error) {
	c, path := q.queue.client, q.queue.path
	for {
		delivery, err := outlastOutage(ctx, c, path, func() (*Delivery, error) { return q.claimOrWait(ctx) })
		if isRefusal(err) && session.Sleep(ctx, time.Second) {
			c.logger.WarnContext(ctx, "bramah: still waiting for an item", "path", path, "reason", err)
		} else if delivery != nil || err != nil {
			return delivery, wrap("take from", path, err)
		}
	}
}

// TryTake is like Take, but returns false unless there is an item that no other worker has.
func (q WorkQueue) TryTake(ctx context.Context) (*Delivery, bool, error) {
	delivery, _, err := q.claimAny(ctx)
	return delivery, delivery != nil, wrap("take from", q.queue.path, ignore(err, ErrLockHeld))
}

func (q WorkQueue) claimOrWait(ctx context.Context) (*Delivery, error) {
	if delivery, _, err := q.claimAny(ctx); delivery != nil || err != nil {
		return delivery, err
	}
	c := q.queue.client
	turn, err := c.Lock(ctx, fmt.Sprintf("%s/idle-%d", q.queue.path, c.Session().ID%idleLines))
	switch {
	case err == nil:
		defer turn.handle.Discard()
	case errors.Is(err, ErrQuotaExceeded), errors.Is(err, ErrPermissionDenied), errors.Is(err, ErrLost):
		// The line only saves requests.
	case ctx.Err() != nil:
		return nil, ctx.Err()
	default:
		return nil, err
	}
	watch, err := c.Watch(ctx, q.queue.path, Subtree(), WithKinds(EventCreated, EventDeleted))
	if err != nil {
		return nil, err
	}
	defer watch.Close()
	for {
		delivery, nextDue, err := q.claimAny(ctx)
		if delivery == nil && err == nil {
			err = awaitFreeItem(ctx, watch, nextDue)
		}
		if delivery != nil || err != nil {
			return delivery, err
		}
	}
}

// awaitFreeItem waits until an item may have become free, or until nextDue unless that is zero.
func awaitFreeItem(ctx context.Context, watch *Watch, nextDue time.Time) error {
	waiting := ctx
	if !nextDue.IsZero() {
		var cancel context.CancelFunc
		waiting, cancel = context.WithDeadline(ctx, nextDue)
		defer cancel()
	}
	finished := "" // The claim of a finished item frees nothing.
	for {
		event, err := watch.Next(waiting)
		if waiting.Err() != nil {
			return ctx.Err()
		}
		directory := path.Base(path.Dir(event.Path))
		switch {
		case event.Kind == EventDeleted && directory == "items":
			finished = path.Base(event.Path)
		case event.Kind == EventDeleted && path.Base(event.Path) == finished:
		case event.Kind == EventCreated && directory != "items":
		case event.Kind == EventDeleted && directory != "claims" && directory != "delays":
		default:
			return err
		}
	}
}

func isRefusal(err error) bool {
	return errors.Is(err, ErrLockHeld) || errors.Is(err, ErrQuotaExceeded)
}

// claimAny lets an item be refused once, because another worker has claimed or finished it. The second refusal is an
// error, as when locks are withheld. Without an item, it returns when the next delay ends.
func (q WorkQueue) claimAny(ctx context.Context) (*Delivery, time.Time, error) {
	for refused := map[string]bool{}; ; {
		names, nextDue, err := q.candidates(ctx)
		if len(names) == 0 {
			return nil, nextDue, err
		}
		for _, name := range names {
			delivery, err := q.claim(ctx, name)
			if isRefusal(err) && !refused[name] {
				refused[name] = true
			} else if delivery != nil || err != nil {
				return delivery, nextDue, err
			}
		}
	}
}

// claim returns nothing if the item is gone or delayed, or was set aside.
func (q WorkQueue) claim(ctx context.Context, name string) (delivered *Delivery, err error) {
	c := q.queue.client
	d := &Delivery{queue: q.queue, name: name}
	if d.claim, err = c.TryLock(ctx, d.node("claims"), WithEphemeralFile(), WithLockDelay(q.LockDelay)); err != nil {
		return nil, err
	}
	defer func() {
		if delivered == nil {
			d.claim.handle.Discard()
		}
	}()
	// Another worker may have failed with it since the listing.
	if q.RetryDelay > 0 {
		if due, err := q.endDelay(ctx, name); !due {
			return nil, err
		}
	}
	file, err := c.Get(ctx, d.node("items"))
	if err != nil {
		return nil, ignore(err, ErrNotFound)
	}
	counted, err := c.Txn().If(Held(d.Sequencer())).Then(OpAdd(d.node("attempts"), 1)).Commit(ctx)
	if !counted.Succeeded {
		return nil, err
	}
	d.Contents = file.Contents
	d.Attempt = int(counted.Results[0].Value)
	d.delay = q.delayAfter(d.Attempt)
	reason := "it has used up its attempts"
	if d.Number, err = q.queue.numberOf(name); err != nil {
		reason = "its name is not a number"
	} else if d.Attempt <= max(q.MaxAttempts, 1) {
		return d, nil
	}
	if err = d.remove(ctx, OpSet(d.node("failed"), d.Contents, WithParents())); err == nil {
		c.logger.WarnContext(ctx, "bramah: an item was set aside, because "+reason, "path", d.node("failed"))
	}
	return nil, ignore(err, ErrLost)
}

// delayAfter is zero after the last attempt, so that the item is set aside at once.
func (q WorkQueue) delayAfter(attempt int) time.Duration {
	if attempt >= q.MaxAttempts || q.RetryDelay <= 0 {
		return 0
	}
	delay := q.RetryDelay
	for ; attempt > 1 && delay < longestDelay; attempt-- {
		delay = min(2*delay, longestDelay)
	}
	return delay
}

// Delivery is an item that a worker has. Always call [Delivery.Do], [Delivery.Ack], [Delivery.GiveBack] or
// [Delivery.Requeue].
type Delivery struct {
	Item
	Attempt int // How often the item has been delivered, including this time.

	queue Queue
	name  string
	claim *Lock
	delay time.Duration // How long the item waits if this attempt fails.
	noted bool          // The delay or the refund was sent.
}

func (d *Delivery) node(directory string) string {
	return d.queue.path + "/" + directory + "/" + d.name
}

// Sequencer returns a fencing token, which is higher than those of earlier attempts.
func (d *Delivery) Sequencer() Sequencer { return d.claim.Sequencer() }

// Do runs work as [Lock.Do] does. It acknowledges the item if work returns nil, and gives it back otherwise.
// If work fails after ctx was cancelled or the client was closed, the worker is stopping, and the attempt does not count.
func (d *Delivery) Do(ctx context.Context, work func(context.Context) error) error {
	defer d.claim.handle.Discard()
	return d.claim.Do(ctx, func(working context.Context) error {
		err := work(working)
		switch {
		case d.claim.released.Load():
		case err == nil:
			// Work that is done must not be repeated because the program is shutting down.
			return d.Ack(context.WithoutCancel(working))
		case ctx.Err() == context.Canceled || errors.Is(context.Cause(d.claim.Context()), ErrClosed):
			d.refund(context.WithoutCancel(ctx))
		default:
			d.postpone(context.WithoutCancel(ctx))
		}
		return err
	})
}

// Ack removes the item from the queue. It fails with [ErrLost] if the item was lost, and so is delivered again.
func (d *Delivery) Ack(ctx context.Context) error {
	err := d.remove(ctx)
	d.claim.released.Store(true)
	d.claim.handle.Discard()
	return wrap("acknowledge", d.node("items"), err)
}

// GiveBack lets the item be delivered again after the queue's RetryDelay. After Ack, it does nothing.
func (d *Delivery) GiveBack(ctx context.Context) error {
	d.postpone(context.WithoutCancel(ctx))
	return d.claim.Unlock(ctx)
}

// Requeue lets the item be delivered again at once, and does not count this attempt. Call it when the worker stops.
func (d *Delivery) Requeue(ctx context.Context) error {
	d.refund(context.WithoutCancel(ctx))
	return d.claim.Unlock(ctx)
}

func (d *Delivery) refund(ctx context.Context) { d.note(ctx, OpAdd(d.node("attempts"), -1)) }

func (d *Delivery) postpone(ctx context.Context) {
	if d.delay > 0 {
		d.note(ctx, OpSet(fmt.Sprintf("%s-%d", d.node("delays"), time.Now().Add(d.delay).UnixMilli()), nil, WithParents()))
	}
}

// note records how the item returns. It returns in any case, so a failure is only logged.
func (d *Delivery) note(ctx context.Context, op Op) {
	if d.claim.released.Load() || d.noted {
		return
	}
	d.noted = true
	if _, err := d.whileHeld().If(Exists(d.node("items")), Exists(d.node("attempts"))).Then(op).Commit(ctx); err != nil {
		d.queue.client.logger.WarnContext(ctx, "bramah: an item may return without its delay, and this attempt may count",
			"path", d.node("items"), "reason", err)
	}
}

func (d *Delivery) whileHeld() Txn { return d.queue.client.Txn().If(Held(d.Sequencer())) }

// remove writes a copy first, because only an item that exists has a reserve.
func (d *Delivery) remove(ctx context.Context, copies ...Op) error {
	result, err := d.whileHeld().Then(copies...).Then(OpDelete(d.node("items")), OpDelete(d.node("attempts"))).Commit(ctx)
	if err == nil && !result.Succeeded {
		return ErrLost
	} else if !errors.Is(err, ErrNotFound) {
		return err
	}
	// An operator has deleted one of the two.
	for _, node := range []string{d.node("items"), d.node("attempts")} {
		if _, err := d.whileHeld().If(Exists(node)).Then(OpDelete(node)).Commit(ctx); err != nil {
			return err
		}
	}
	return nil
}
