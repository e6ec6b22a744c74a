// Package session implements the session protocol of docs/protocol.md. It does no I/O except through a [Dialer], so
// its tests run against scripted replicas in fake time.
//
// One mutex guards all state. Exported methods and goroutine bodies take it; other methods expect it to be held unless
// they say otherwise. Nothing blocks, and no application code runs, while it is held. One goroutine runs [Keeper.step]
// after each change, which checks the timers and builds the next message. Each stream has a sender and a receiver.
package session

import (
	"cmp"
	"container/list"
	"context"
	"crypto/rand"
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"bramah.example/bramah/internal/pb"
)

const closeTimeout = 5 * time.Second

// Config has the validated settings of a Keeper.
type Config struct {
	Dialer                Dialer
	Addresses             []string
	FixedAddresses        bool
	WaitForCell           bool   // Timeout does not limit Connect.
	Cell                  string // If set, replicas of other cells are failed addresses.
	Name                  string
	Lease, Grace, Timeout time.Duration
	CacheBytes            int
	Logger                *slog.Logger

	// OnCall and OnStatus are optional, and run without the mutex.
	OnCall   func(ctx context.Context, cell, operation, path string) (traceparent string, done func(error))
	OnStatus func(Status)
}

// Keeper keeps a session alive across connections, and opens a new one when it expires.
type Keeper struct {
	config Config
	ctx    context.Context // It ends when the Keeper has stopped.
	stop   context.CancelFunc
	tasks  sync.WaitGroup
	wake   chan struct{}
	logs   chan slog.Record

	// These are written under mu, and read without it.
	validUntil atomic.Pointer[time.Time]
	epoch      atomic.Pointer[epoch]

	mu      sync.Mutex
	closing bool // No lock is trusted any more.
	closed  bool
	cell    string // Once it is known, the client stays with this cell.
	session *session
	stream  *stream // It is nil while the client is disconnected.
	router  router
	waiting list.List // Calls that have no number yet.
	budget  retryBudget
	watches watchSet
	history history

	cellHistory uint64 // It is 0 while unknown.
}

// session is the state that ends with a session.
type session struct {
	id      uint64 // It is 0 until the cell has opened the session.
	nonce   []byte
	leader  *pb.Leader
	renewal renewal
	window  window
	handles map[uint64]*Handle
	cache   cacheState

	nonceSent bool
	misses    uint64 // How often the loss of a lock may have gone unnoticed, because its handle was not known yet.

	ended      error     // Why the session is over.
	drainUntil time.Time // How long an ended session waits for its remaining answers.

	working   int           // How many functions of the application run under the session's locks.
	workEnded chan struct{} // It is closed and replaced when the last of them returns.
	givingUp  bool
}

func newSession() *session {
	nonce := make([]byte, 16)
	rand.Read(nonce)
	return &session{
		nonce: nonce, handles: map[uint64]*Handle{}, cache: cacheState{declared: map[string]bool{}},
		workEnded: make(chan struct{}),
	}
}

// Connect returns a Keeper with an open session.
func Connect(ctx context.Context, config Config) (*Keeper, error) {
	k := &Keeper{
		config: config, wake: make(chan struct{}, 1), logs: make(chan slog.Record, 256),
		cell: config.Cell, session: newSession(), router: newRouter(config.Addresses),
		watches: watchSet{all: map[uint64]*Watch{}}, history: history{changed: make(chan struct{})},
	}
	k.ctx, k.stop = context.WithCancel(context.Background())
	k.validUntil.Store(new(time.Time))
	k.tasks.Go(k.run)
	k.tasks.Go(k.writeLogs)

	if err := k.awaitFirstSession(ctx); err != nil {
		_ = k.Close() // A session that has opened just now holds nothing.
		return nil, err
	}
	if config.OnStatus != nil {
		go func() {
			for status := range k.Statuses(context.Background()) {
				config.OnStatus(status)
			}
		}()
	}
	return k, nil
}

// awaitFirstSession runs without the mutex.
func (k *Keeper) awaitFirstSession(ctx context.Context) error {
	for {
		var refusal error
		limited, cancel := k.WithTimeout(ctx)
		err := k.await(limited, nil, func() bool {
			refusal = k.router.refusal
			return k.history.count > 0 || refusal != nil
		})
		cancel()
		if err == nil || !k.config.WaitForCell || ctx.Err() != nil {
			return cmp.Or(refusal, err)
		}
		k.config.Logger.WarnContext(ctx, "bramah: still waiting for the cell", "reason", describe(err))
	}
}

// BeginClose ends the trust in all locks and the waits for them. The session keeps its locks, and calls still work.
func (k *Keeper) BeginClose() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.closing = true
	for _, h := range k.session.handles {
		h.distrust(ErrClosed)
		broadcast(&h.changed)
	}
}

// Close ends the session, and waits for the Keeper's goroutines.
func (k *Keeper) Close() (err error) {
	k.mu.Lock()
	k.closed = true
	k.loseHandles(ErrClosed)
	k.endEpoch()
	k.failEverything(ErrClosed)
	k.publish(Closed, ErrClosed)
	opened := k.session.id != 0
	k.unlockAndStep()

	if opened && Sleep(k.ctx, closeTimeout) {
		failure := Errorf(pb.Failure_UNAVAILABLE, "the cell did not answer, so the session may last until its lease runs out")
		failure.MayHaveBeenDone, err = true, failure
	}
	k.stop()
	k.tasks.Wait()
	return err
}

// WithTimeout applies the default timeout to a context that has no deadline.
func (k *Keeper) WithTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, k.config.Timeout)
}

// await takes the mutex to check a condition, and does so again after each change of status and each extra signal.
func (k *Keeper) await(ctx context.Context, extra func() <-chan struct{}, condition func() bool) error {
	for {
		cause := ctx.Err()
		k.mu.Lock()
		met, changed := condition(), k.history.changed
		var other <-chan struct{}
		if extra != nil {
			other = extra()
		}
		var err error
		if !met && cause != nil {
			err = k.interrupted(cause)
		}
		k.mu.Unlock()
		if met || err != nil {
			return err
		}
		select {
		case <-changed:
		case <-other:
		case <-ctx.Done():
		}
	}
}

// interrupted explains why a wait was still unfinished when its context ended.
func (k *Keeper) interrupted(cause error) *Error {
	switch {
	case cause != context.DeadlineExceeded:
		return Errorf(pb.Failure_CODE_UNSPECIFIED, "%w", cause)
	case k.stream == nil:
		return Errorf(pb.Failure_UNAVAILABLE, "%w: no replica serves this client; check the addresses, and that a "+
			"majority of the replicas is running: %w", cause, k.router.problems())
	case !k.healthy() || !k.stream.leaderlessSince.IsZero():
		return Errorf(pb.Failure_UNAVAILABLE, "%w: %s cannot reach a leader; run \"bramah status\"", cause, k.stream.address)
	}
	return Errorf(pb.Failure_DEADLINE_EXCEEDED, "%w while connected to %s", cause, k.stream.address)
}

func (k *Keeper) unlockAndStep() {
	k.mu.Unlock()
	signal(k.wake)
}

func (k *Keeper) run() {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-k.wake:
			// Callers that one reply has woken get to queue their next calls, which then share a message.
			runtime.Gosched()
		case <-timer.C:
		case <-k.ctx.Done():
			return
		}
		k.mu.Lock()
		clock := newClock()
		k.step(clock)
		k.mu.Unlock()
		timer.Reset(time.Until(clock.next))
	}
}

func (k *Keeper) step(clock *clock) {
	k.checkLease(clock)
	k.checkStream(clock)
	k.route(clock)
	k.checkDistance(clock)
	k.checkEpoch(clock)
	if s := k.stream; s != nil && !s.sending && !s.endSent && k.session.ended == nil {
		if request := k.nextRequest(clock); request != nil {
			s.sending, s.watchSent = true, s.watchSent || len(request.Watches) > 0
			k.session.renewal.uploaded(clock.now, callBytes(request.Calls))
			s.outbox <- request
			k.checkStream(clock)
		}
	}
}

// nextRequest collects everything that waits to be sent. It returns nil if there is nothing.
func (k *Keeper) nextRequest(clock *clock) *pb.SessionRequest {
	r := &pb.SessionRequest{Confirmed: k.session.window.confirmed}
	if e := k.currentEpoch(); e != nil {
		r.Cache = e.nextRequest(clock)
	}
	if k.closed {
		r.End, k.stream.endSent = true, true
		return r
	}
	if r.KeepAlive = k.stream.keepAlivesDue > 0; r.KeepAlive {
		k.stream.keepAlivesDue--
	}
	r.Watches, r.Unwatches = k.watches.takeChanges(clock)
	if k.healthy() {
		r.Calls = k.takeCalls(clock)
	}
	if !r.KeepAlive && r.Cache == nil && len(r.Calls)+len(r.Watches)+len(r.Unwatches) == 0 {
		return nil
	}
	return r
}

// onReply processes the fields in the order that the protocol prescribes.
func (k *Keeper) onReply(reply *pb.SessionReply) {
	k.stream.watchSent, k.stream.received = false, k.stream.conn.Received()
	k.onLeader(reply.Leader)
	k.onMembers(reply.Members)
	for _, message := range reply.Cache {
		k.onCacheReply(message)
	}
	for _, answer := range reply.Answers {
		k.onAnswer(answer)
	}
	if reply.Opened != nil {
		k.closeAgain(reply.Handles)
	}
	k.onHandles(reply.Handles, reply.AllHandles || reply.Opened != nil)
	k.watches.onReply(reply)
	switch r := &k.session.renewal; {
	case reply.Opened != nil:
		r.opened(time.Now(), k.stream.openSent, millis(max(reply.LeaseMs, reply.Opened.LeaseMs)))
	case reply.LeaseMs > 0:
		r.granted(millis(reply.LeaseMs))
	case reply.KeepAliveFailed:
		r.failed()
	default:
		r.heard()
	}
	k.extendLease()
	if reply.Ended == nil {
		return
	}
	if failure := reported(reply.Ended); Transient(failure) {
		k.loseStream(failure)
	} else {
		k.endedBy(k.stream.address, failure)
		k.replaceSession()
	}
}

// log drops the record if the application's handler is far behind, because a handler must not delay KeepAlives.
func (k *Keeper) log(level slog.Level, message string, args ...any) {
	record := slog.NewRecord(time.Now(), level, "bramah: "+message, 0)
	record.Add(append(args, "session", k.session.id)...)
	select {
	case k.logs <- record:
	default:
	}
}

func (k *Keeper) writeLogs() {
	ctx, handler := context.Background(), k.config.Logger.Handler()
	for k.ctx.Err() == nil || len(k.logs) > 0 {
		select {
		case record := <-k.logs:
			if handler.Enabled(ctx, record.Level) {
				_ = handler.Handle(ctx, record) // slog.Logger ignores this error too.
			}
		case <-k.ctx.Done():
		}
	}
}
