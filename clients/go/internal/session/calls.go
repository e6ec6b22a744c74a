package session

import (
	"container/list"
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"bramah.example/bramah/internal/pb"
)

const (
	maxWaiting = 1 << 16
	// The cell enforces the exact size of a command. This limit only ensures that each call fits into a message.
	maxCallBytes = 512 << 10
	// A message takes no more calls once it has this size, so that KeepAlives get their turn on a slow link.
	messageBytes = 256 << 10
)

// call is an operation from its submission until it is finished.
type call struct {
	operation   *pb.Operation
	encoded     pb.Operation // The same as raw bytes, which share no memory with the caller.
	deadline    time.Time
	traceparent string
	only        *session // If set, the call must not move to another session.

	queued    *list.Element // Its place in Keeper.waiting.
	number    uint64        // It is 0 while the call is not in the window.
	uncertain int           // The number of copies that may have taken effect.
	retries   int
	retryAt   time.Time
	refusal   *Error // Why it was last retried.

	done     chan struct{}
	returned bool // The caller has its result. An OpenNode may stay in the window beyond that.
	outcome  *pb.Outcome
	handle   *Handle
	err      error
}

// Do runs an operation at most once, and returns an outcome of the matching type.
func (k *Keeper) Do(ctx context.Context, message proto.Message) (*pb.Outcome, error) {
	c := k.call(ctx, nil, message)
	return c.outcome, c.err
}

// call takes the mutex itself, and returns once the call has a result. A call on a handle stays in its session.
func (k *Keeper) call(ctx context.Context, on *Handle, message proto.Message) *call {
	c := &call{operation: pb.NewOperation(message), done: make(chan struct{})}
	if on != nil {
		c.only = on.session
	}
	if k.config.OnCall != nil {
		done := k.announce(ctx, c, on, message)
		defer func() { done(c.err) }()
	}
	if err := ctx.Err(); err != nil {
		c.err = Errorf(pb.Failure_CODE_UNSPECIFIED, "%w", err)
		return c
	}
	if c.err = c.encode(); c.err != nil {
		return c
	}
	// A timer is cheaper than a child context, which would lock the parent that all callers share.
	var timeout <-chan time.Time
	var limited bool
	if c.deadline, limited = ctx.Deadline(); !limited {
		timer := time.NewTimer(k.config.Timeout)
		defer timer.Stop()
		c.deadline, timeout = time.Now().Add(k.config.Timeout), timer.C
	}
	k.mu.Lock()
	k.enqueue(c)
	k.unlockAndStep()

	cause := context.DeadlineExceeded
	select {
	case <-c.done:
		return c
	case <-timeout:
	case <-ctx.Done():
		cause = ctx.Err()
	}
	k.mu.Lock()
	defer k.unlockAndStep()
	k.abandon(c, cause)
	return c
}

// encode runs before the call has a number, because a message that cannot be sent would end the stream for everybody.
func (c *call) encode() error {
	encoded, err := proto.Marshal(c.operation)
	if err != nil {
		return Errorf(pb.Failure_INVALID_ARGUMENT, "names must be valid UTF-8: %w", err)
	}
	if len(encoded) > maxCallBytes {
		return Errorf(pb.Failure_TOO_LARGE,
			"the request has %d bytes, but a file holds at most 256 KiB, and a transaction 272 KiB", len(encoded))
	}
	c.encoded.ProtoReflect().SetUnknown(encoded)
	return nil
}

func (k *Keeper) enqueue(c *call) {
	switch {
	case k.closed:
		c.fail(ErrClosed)
	case c.only != nil && c.only.ended != nil:
		c.fail(c.only.ended)
	case k.waiting.Len() >= maxWaiting:
		c.fail(Errorf(pb.Failure_OVERLOADED, "%d calls of this client are already waiting; make fewer at once", maxWaiting))
	default:
		c.queued = k.waiting.PushBack(c)
	}
}

func (k *Keeper) abandon(c *call, cause error) {
	if c.returned {
		return
	}
	if c.refusal != nil && cause == context.DeadlineExceeded {
		c.fail(Errorf(c.refusal.Code, "%w: %s", cause, c.refusal.Message))
	} else {
		c.fail(k.interrupted(cause))
	}
	if !c.mayHaveOpened() {
		k.remove(c)
	}
}

// mayHaveOpened reports whether the call needs its outcome even without a caller, so that its handle can be closed.
func (c *call) mayHaveOpened() bool { return c.uncertain > 0 && c.operation.GetOpenNode() != nil }

func (c *call) mayHaveBeenDone() bool { return c.uncertain > 0 && !c.operation.IsRead() }

func (c *call) resolve(outcome *pb.Outcome, err error) {
	if !c.returned {
		c.outcome, c.err, c.returned = outcome, err, true
		close(c.done)
	}
}

// fail reports an error that says nothing about the copies of the call that were sent earlier.
func (c *call) fail(err error) {
	c.resolve(nil, &Error{&pb.Failure{Code: Code(err), Message: describe(err), MayHaveBeenDone: c.mayHaveBeenDone()}, err})
}

// remove takes a call out of the queue or the window.
func (k *Keeper) remove(c *call) {
	if c.queued != nil {
		k.waiting.Remove(c.queued)
		c.queued = nil
	}
	if c.number != 0 {
		k.session.window.remove(c)
	}
}

// takeCalls returns the calls for the next message: first those that are due again, then new ones.
func (k *Keeper) takeCalls(clock *clock) (calls []*pb.SessionCall) {
	w := &k.session.window
	w.releaseRetries(clock)
	for size := 0; size < messageBytes; {
		c := w.nextResend()
		if c == nil {
			if k.waiting.Len() == 0 || w.full() {
				break
			}
			c = k.waiting.Front().Value.(*call)
			k.remove(c)
			w.add(c)
		}
		if !c.operation.IsRead() {
			k.router.countWrite(clock.now)
		}
		c.uncertain++
		size += len(c.encoded.ProtoReflect().GetUnknown())
		calls = append(calls, &pb.SessionCall{
			Number: c.number, DeadlineMs: c.deadlineMs(clock.now), Operation: &c.encoded, Traceparent: c.traceparent,
		})
	}
	return calls
}

func callBytes(calls []*pb.SessionCall) (size int) {
	for _, c := range calls {
		size += len(c.Operation.ProtoReflect().GetUnknown())
	}
	return size
}

// deadlineMs leaves time for the cell's own error to arrive. It is rounded, so that the replica can batch commands.
func (c *call) deadlineMs(now time.Time) uint32 {
	if c.returned {
		return 0
	}
	left := min(c.deadline.Sub(now), time.Minute)
	left -= min(left/10, 250*time.Millisecond)
	if left > time.Second {
		left = left.Truncate(100 * time.Millisecond)
	}
	return uint32(max(1, left.Milliseconds()))
}

func (k *Keeper) onAnswer(answer *pb.Answer) {
	c := k.session.window.find(answer.Number)
	if c == nil {
		return
	}
	if failure := answer.Outcome.GetFailure(); failure != nil {
		k.onFailure(c, reported(failure))
		return
	}
	k.remove(c)
	if !c.operation.Expects(answer.Outcome) {
		c.fail(Errorf(pb.Failure_INTERNAL, "the cell sent an unexpected answer; check that this client supports its version"))
		return
	}
	k.budget.earn()
	if opened := answer.Outcome.GetNodeOpened(); opened != nil {
		if handle := k.newHandle(c.operation.GetOpenNode().Path, opened); c.returned {
			handle.close()
		} else {
			c.handle = handle
		}
	}
	if declaration := c.operation.GetDeclareCache(); declaration != nil {
		k.session.cache.declared[declaration.Path] = true
	}
	c.resolve(answer.Outcome, nil)
}

func (k *Keeper) onFailure(c *call, failure *Error) {
	code := failure.Code
	if !inconclusive(code) {
		failure.MayHaveBeenDone = (failure.MayHaveBeenDone || code == pb.Failure_STALE_DUPLICATE) && !c.operation.IsRead()
		k.remove(c)
		c.resolve(nil, failure)
		return
	}
	if !failure.MayHaveBeenDone {
		c.uncertain--
	}
	switch {
	case code == pb.Failure_SESSION_EXPIRED:
		k.endedBy(k.stream.address, failure)
	case !c.returned && (code == pb.Failure_OVERLOADED || code == pb.Failure_UNAVAILABLE) && k.budget.spend():
		pause := max(Backoff(c.retries, 10*time.Millisecond, 250*time.Millisecond), millis(failure.RetryAfterMs))
		c.retries, c.refusal = c.retries+1, failure
		k.session.window.retryAfter(c, pause)
	case c.mayHaveOpened():
		c.fail(failure)
		k.session.window.retryAfter(c, cleanupRetry)
	default:
		c.fail(failure)
		k.remove(c)
	}
}

// takeAllCalls empties the window and the queue, and returns their calls in order.
func (k *Keeper) takeAllCalls() []*call {
	calls := k.session.window.unfinished()
	for e := k.waiting.Front(); e != nil; e = e.Next() {
		calls = append(calls, e.Value.(*call))
	}
	for _, c := range calls {
		k.remove(c)
	}
	return slices.DeleteFunc(calls, func(c *call) bool { return c.returned })
}

// carryCallsOver keeps the calls of an ended session that are safe to send in the next one.
func (k *Keeper) carryCallsOver() {
	for _, c := range k.takeAllCalls() {
		if c.only != nil || c.mayHaveBeenDone() {
			c.fail(k.session.ended)
		} else {
			c.queued = k.waiting.PushBack(c)
		}
	}
}

func (k *Keeper) failEverything(err error) {
	for _, c := range k.takeAllCalls() {
		c.fail(err)
	}
	for _, w := range k.watches.all {
		k.watches.end(w, err)
	}
}
