package bramah

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"bramah.example/bramah/internal/pb"
	"bramah.example/bramah/internal/session"
)

const (
	candidates = 32     // Among how many of the oldest unclaimed items the workers spread out.
	maxClaims  = 10_000 // The size of the largest page of a listing.
)

// WorkQueue is a queue with acknowledgements, for producers and workers in any language. One worker at a time has an
// item. It is delivered again if that worker gives it back or dies, so it can be worked on twice. Workers do not wait
// for each other, so the order is only roughly kept.
type WorkQueue struct {
	// MaxAttempts is how often an item is delivered. The next worker then moves it to the queue's directory "failed".
	MaxAttempts int
	// LockDelay is how long an item waits after this client's session has expired with it, up to a minute.
	LockDelay time.Duration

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
		if errors.Is(err, ErrLockHeld) && session.Sleep(ctx, time.Second) {
			c.logger.WarnContext(ctx, "bramah: still waiting for an item", "path", path, "reason", err)
		} else if delivery != nil || err != nil {
			return delivery, wrap("take from", path, err)
		}
	}
}

// TryTake is like Take, but returns false unless there is an item that no other worker has.
func (q WorkQueue) TryTake(ctx context.Context) (*Delivery, bool, error) {
	delivery, err := q.claimAny(ctx)
	return delivery, delivery != nil, wrap("take from", q.queue.path, ignore(err, ErrLockHeld))
}

func (q WorkQueue) claimOrWait(ctx context.Context) (*Delivery, error) {
	// A new watch for each round, because one look answers all earlier events.
	watch, err := q.queue.client.startWatch(ctx, q.queue.path, Subtree(), WithKinds(EventCreated, EventDeleted))
	if err != nil {
		return nil, err
	}
	defer watch.Close()
	delivery, err := q.claimAny(ctx)
	if delivery == nil && err == nil {
		_, err = watch.Next(ctx)
	}
	return delivery, err
}

// claimAny fails with ErrLockHeld if an item is refused twice although nobody has claimed it, as when locks are withheld.
func (q WorkQueue) claimAny(ctx context.Context) (*Delivery, error) {
	for refused := map[string]bool{}; ; {
		names, err := q.unclaimed(ctx)
		if len(names) == 0 {
			return nil, err
		}
		others := names[1:]
		rand.Shuffle(len(others), func(a, b int) { others[a], others[b] = others[b], others[a] })
		for _, name := range names {
			delivery, err := q.claim(ctx, name)
			if errors.Is(err, ErrLockHeld) && !refused[name] {
				refused[name] = true
			} else if delivery != nil || err != nil {
				return delivery, err
			}
		}
	}
}

func (q WorkQueue) unclaimed(ctx context.Context) ([]string, error) {
	claimed, err := q.names(ctx, "claims", maxClaims)
	if err != nil {
		return nil, err
	}
	names, err := q.names(ctx, "items", len(claimed)+candidates)
	return slices.DeleteFunc(names, func(name string) bool {
		_, found := slices.BinarySearch(claimed, name)
		return found
	}), err
}

func (q WorkQueue) names(ctx context.Context, directory string, limit int) (names []string, err error) {
	path := q.queue.path + "/" + directory
	outcome, err := q.queue.client.do(ctx, "list", path, &pb.ReadDirectory{Path: path, Limit: uint32(limit)})
	for _, entry := range outcome.GetDirectory().GetEntries() {
		names = append(names, entry.Name)
	}
	return names, ignore(err, ErrNotFound)
}

// claim returns nothing if the item is gone, or was set aside.
func (q WorkQueue) claim(ctx context.Context, name string) (delivered *Delivery, err error) {
	c, d := q.queue.client, &Delivery{queue: q.queue, name: name}
	if d.Number, err = q.queue.numberOf(name); err != nil {
		return nil, err
	}
	if d.claim, err = c.TryLock(ctx, d.node("claims"), WithEphemeralFile(), WithLockDelay(q.LockDelay)); err != nil {
		return nil, err
	}
	defer func() {
		if delivered == nil {
			d.claim.handle.Discard()
		}
	}()
	file, err := c.Get(ctx, d.node("items"))
	if err != nil {
		return nil, ignore(err, ErrNotFound)
	}
	counted, err := c.Txn().If(Held(d.Sequencer())).Then(OpAdd(d.node("attempts"), 1)).Commit(ctx)
	if !counted.Succeeded {
		return nil, err
	}
	if d.Contents, d.Attempt = file.Contents, int(counted.Results[0].Value); d.Attempt <= max(q.MaxAttempts, 1) {
		return d, nil
	}
	if err = d.remove(ctx, OpSet(d.node("failed"), d.Contents, WithParents())); err == nil {
		c.logger.WarnContext(ctx, "bramah: an item was set aside, because it has used up its attempts", "path", d.node("failed"))
	}
	return nil, ignore(err, ErrLost)
}

// Delivery is an item that a worker has. Always call [Delivery.Do], [Delivery.Ack] or [Delivery.GiveBack].
type Delivery struct {
	Item
	Attempt int // How often the item has been delivered, including this time.

	queue Queue
	name  string
	claim *Lock
}

func (d *Delivery) node(directory string) string {
	return d.queue.path + "/" + directory + "/" + d.name
}

// Sequencer returns a fencing token, which is higher than those of earlier attempts.
func (d *Delivery) Sequencer() Sequencer { return d.claim.Sequencer() }

// Do runs work as [Lock.Do] does. It acknowledges the item if work returns nil, and gives it back otherwise.
func (d *Delivery) Do(ctx context.Context, work func(context.Context) error) error {
	defer d.claim.handle.Discard()
	return d.claim.Do(ctx, func(ctx context.Context) error {
		if err := work(ctx); err != nil || d.claim.released.Load() {
			return err
		}
		// Work that is done must not be repeated because the program is shutting down.
		return d.Ack(context.WithoutCancel(ctx))
	})
}

// Ack removes the item from the queue. It fails with [ErrLost] if the item was lost, and so is delivered again.
func (d *Delivery) Ack(ctx context.Context) error {
	err := d.remove(ctx)
	d.claim.released.Store(true)
	d.claim.handle.Discard()
	return wrap("acknowledge", d.node("items"), err)
}

// GiveBack lets the item be delivered again at once. After Ack, it does nothing.
func (d *Delivery) GiveBack(ctx context.Context) error { return d.claim.Unlock(ctx) }

func (d *Delivery) remove(ctx context.Context, also ...Op) error {
	removal := d.queue.client.Txn().If(Held(d.Sequencer())).Then(OpDelete(d.node("items")), OpDelete(d.node("attempts")))
	result, err := removal.Then(also...).Commit(ctx)
	if err == nil && !result.Succeeded {
		return ErrLost
	}
	return err
}
