package session

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"bramah.example/bramah/internal/pb"
)

const (
	connectTimeout = time.Second
	openTimeout    = 3 * time.Second
)

// Dialer connects to replicas. It reports a refusal as an [*Error], and a TLS problem as [ErrTLS].
type Dialer interface {
	// Dial opens a session stream on a new connection. Both are closed when the context ends.
	Dial(ctx context.Context, address string) (Conn, error)
	// AwaitLeader waits until the replica knows a leader whose term is greater than the given one.
	AwaitLeader(ctx context.Context, address string, term uint64) (*pb.Leader, error)
	// RoundTrip measures how long the replica takes for a call that needs no other replica.
	RoundTrip(ctx context.Context, address string) (time.Duration, error)
}

// Conn is a session stream. If Send fails, Recv reports why.
type Conn interface {
	Send(*pb.SessionRequest) error
	Recv() (*pb.SessionReply, error)
	// Received counts the bytes that have arrived, including those of incomplete replies. It does not block.
	Received() uint64
	// Cell calls Status on the same connection, and returns the cell's name, or "" if the replica refuses that call.
	Cell() (string, error)
}

// stream is the state that ends with a connection.
type stream struct {
	conn     Conn
	close    context.CancelFunc
	address  string
	replica  uint64
	openSent time.Time
	openedAt time.Time

	outbox        chan *pb.SessionRequest
	sending       bool // While a message is being sent, the next one fills up.
	watchSent     bool // A watch was sent after the last reply.
	endSent       bool
	keepAlivesDue int // These wait for the message that is being sent.

	received        uint64 // The count of bytes when the replica was last heard.
	leaderlessSince time.Time
}

// dial starts an attempt to open or resume the session at an address. Any current stream stays until it succeeds.
func (k *Keeper) dial(address string) {
	r := &k.router
	ctx, cancel := context.WithCancel(k.ctx)
	headStart := max(time.Until(k.session.renewal.validUntil)/time.Duration(len(r.addresses)), minHeadStart)
	this := &attempt{cancel, time.Now().Add(headStart)}
	r.attempts[address], r.cursor = this, slices.Index(r.addresses, address)
	signal(k.wake) // The next step sets the timer for slowAt.
	session, open := k.session, k.openRequest()
	open.FirstTry, session.nonceSent = !session.nonceSent, true
	// A slow name server or link gets more time in later rounds.
	patience := connectTimeout << min(r.failedRounds(), 3)
	k.tasks.Go(func() {
		s := &stream{address: address, close: cancel, outbox: make(chan *pb.SessionRequest, 1)}
		first, err := s.open(ctx, k.config.Dialer, open, patience)

		k.mu.Lock()
		defer k.unlockAndStep()
		if r.attempts[address] != this {
			return // It was cancelled.
		}
		delete(r.attempts, address)
		switch {
		case session.ended != nil || k.ctx.Err() != nil:
			cancel()
		case err != nil:
			cancel()
			k.onDialFailure(address, err)
		default:
			k.adopt(s, first, open.SeenRevision) // The current stream may have brought newer ones.
		}
	})
}

func (k *Keeper) openRequest() *pb.OpenSession {
	return &pb.OpenSession{
		Session: k.session.id, Nonce: k.session.nonce, LeaseMs: uint32(k.config.Lease.Milliseconds()),
		Client: k.config.Name, Cell: k.cell, SeenRevision: k.watches.seen.revision, SeenTimeline: k.watches.seen.timeline,
	}
}

// open runs without the mutex, and returns the first reply.
func (s *stream) open(ctx context.Context, dialer Dialer, open *pb.OpenSession, patience time.Duration) (*pb.SessionReply, error) {
	timeout := time.AfterFunc(patience, s.close)
	conn, err := dialer.Dial(ctx, s.address)
	if !timeout.Stop() {
		return nil, fmt.Errorf("no connection within %v", patience)
	}
	if err != nil {
		return nil, err
	}
	timeout.Reset(openTimeout)
	s.openSent = time.Now()
	_ = conn.Send(&pb.SessionRequest{Open: open}) // Recv reports the cause.
	first, err := conn.Recv()
	if err == nil && first.Ended != nil {
		err = verifyRefusal(conn, open, reported(first.Ended))
	}
	switch {
	case !timeout.Stop():
		return nil, fmt.Errorf("connected, but got no session within %v", openTimeout)
	case err != nil:
		return nil, err
	case first.Opened.GetSession() == 0 || max(first.LeaseMs, first.Opened.LeaseMs) == 0:
		return nil, errors.New("the first reply has no session or no lease")
	case open.Cell != "" && first.Opened.Cell != open.Cell: // Older replicas do not check this.
		return nil, otherCell(first.Opened.Cell, open.Cell)
	}
	s.conn, s.replica, s.openedAt = conn, first.Opened.Replica, time.Now()
	return first, nil
}

// verifyRefusal returns the refusal of open if it counts. An older replica of another cell refuses to resume a session
// as if it had expired, which must not cost the client its locks.
func verifyRefusal(conn Conn, open *pb.OpenSession, refusal *Error) error {
	if open.Session == 0 || Transient(refusal) || isRevocation(refusal) {
		return refusal
	}
	switch cell, err := conn.Cell(); {
	case err != nil:
		return fmt.Errorf("the replica refused the session, and did not name its cell: %s", describe(err))
	case cell != "" && cell != open.Cell:
		return otherCell(cell, open.Cell)
	}
	return refusal
}

func otherCell(theirs, ours string) error {
	return fmt.Errorf("this replica belongs to the cell %s, and not to %s", theirs, ours)
}

// adopt makes s the current stream. Before it was dialed, the cell had reported the revision seen.
func (k *Keeper) adopt(s *stream, first *pb.SessionReply, seen uint64) {
	k.closeStream()
	k.router.cancelAttempts()
	k.watches.resumeAll()
	k.watches.timeline = first.Timeline
	k.checkHistory(first.Opened, seen)
	k.stream, k.session.id, k.cell = s, first.Opened.Session, first.Opened.Cell
	k.log(slog.LevelDebug, "connected", "address", s.address)
	clear(k.router.errors)
	k.router.failing = nil
	k.tasks.Go(func() { k.send(s) })
	k.tasks.Go(func() { k.receive(s) })
	k.plantBug()
	k.session.window.resendAll()
	k.onMembers(first.Opened.Members)
	k.onReply(first)
}

func (k *Keeper) send(s *stream) {
	for request := range s.outbox {
		if s.conn.Send(request) != nil {
			return
		}
		k.mu.Lock()
		s.sending = false
		k.unlockAndStep()
	}
}

func (k *Keeper) receive(s *stream) {
	for current := true; current; {
		reply, err := s.conn.Recv()
		k.mu.Lock()
		switch {
		case k.stream != s:
			current = false
		case err != nil:
			k.loseStream(err)
			current = false
		default:
			k.onReply(reply)
		}
		k.unlockAndStep()
	}
}

func (k *Keeper) closeStream() {
	if s := k.stream; s != nil {
		s.close()
		close(s.outbox)
		k.stream = nil
		k.session.renewal.closed()
	}
}

func (k *Keeper) loseStream(err error) {
	s := k.stream
	k.closeStream()
	if !k.closed {
		k.log(slog.LevelInfo, "lost the connection", "address", s.address, "reason", describe(err))
	}
	// A replica that accepts streams only to drop them must not cause a busy loop.
	if time.Since(s.openedAt) > time.Second {
		k.router.failures = 0
	}
	// An expired token ends a stream too. That is no refusal, because the next stream reads the token again.
	k.router.failed(s.address, errors.New(describe(err)))
}

// checkStream runs the renewal, which also leaves a replica that is paused or cut off while its connection stays open.
func (k *Keeper) checkStream(clock *clock) {
	s, r := k.stream, &k.session.renewal
	if s == nil {
		return
	}
	if received := s.conn.Received(); received != s.received {
		s.received = received
		r.heard()
	}
	r.busy = s.sending || s.endSent || s.watchSent || len(k.session.window.calls) > 0
	switch silentSince := r.silentSince; r.decide(clock.now) {
	case leaveOverdue:
		k.loseStream(errors.New("the replica does not renew the lease"))
		return
	case leaveSilent:
		k.loseStream(fmt.Errorf("the replica was silent for %v", clock.now.Sub(silentSince).Round(time.Millisecond)))
		return
	case sendKeepAlive:
		s.keepAlivesDue++
	}
	clock.reached(r.wake(clock.now))
}
