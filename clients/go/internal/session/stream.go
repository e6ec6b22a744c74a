package session

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"bramah.example/bramah/internal/pb"
)

const (
	connectTimeout = time.Second
	openTimeout    = 3 * time.Second
	minSilence     = 900 * time.Millisecond
	maxSilence     = 2500 * time.Millisecond
	// After a pause of this process, replies may be waiting unread. They get this long to be noticed.
	silenceRecheck = 100 * time.Millisecond
)

// Dialer connects to replicas. It reports a refusal as an [*Error], and a TLS problem as [ErrTLS].
type Dialer interface {
	// Dial opens a session stream on a new connection. Both are closed when the context ends.
	Dial(ctx context.Context, address string) (Conn, error)
	// AwaitLeader waits until the replica knows a leader whose term is greater than the given one.
	AwaitLeader(ctx context.Context, address string, term uint64) (*pb.Leader, error)
}

// Conn is a session stream. If Send fails, Recv reports why.
type Conn interface {
	Send(*pb.SessionRequest) error
	Recv() (*pb.SessionReply, error)
}

// stream is the state that ends with a connection.
type stream struct {
	conn      Conn
	close     context.CancelFunc
	address   string
	replica   uint64
	openedAt  time.Time
	roundTrip time.Duration

	outbox     chan *pb.SessionRequest
	sending    bool // While a message is being sent, the next one fills up.
	watchSent  bool // A watch was sent after the last reply.
	endSent    bool
	keepAlives keepAlives

	silentSince     time.Time // Since when a reply has been due.
	leaveAt         time.Time
	leaderlessSince time.Time
}

// dial starts an attempt to open or resume the session at an address. Any current stream stays until it succeeds.
func (k *Keeper) dial(address string) {
	k.router.dialing = true
	session := k.session
	open := &pb.OpenSession{
		Session: session.id, Nonce: session.nonce, LeaseMs: uint32(k.config.Lease.Milliseconds()), Client: k.config.Name,
		Cell: k.cell,
	}
	seen := k.watches.newestRevision // The current stream may still bring newer ones.
	// A slow name server or link gets more time in later rounds.
	patience := connectTimeout << min(k.router.failedRounds(), 3)
	k.tasks.Go(func() {
		ctx, cancel := context.WithCancel(k.ctx)
		s := &stream{address: address, close: cancel, outbox: make(chan *pb.SessionRequest, 1)}
		first, err := s.open(ctx, k.config.Dialer, open, patience)

		k.mu.Lock()
		defer k.unlockAndStep()
		k.router.dialing = false
		switch {
		case session.ended != nil || k.ctx.Err() != nil:
			cancel()
		case err != nil:
			cancel()
			k.onDialFailure(address, err)
		default:
			k.adopt(s, first, seen)
		}
	})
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
	s.keepAlives.sent(time.Now())
	_ = conn.Send(&pb.SessionRequest{Open: open}) // Recv reports the cause.
	first, err := conn.Recv()
	switch {
	case !timeout.Stop():
		return nil, fmt.Errorf("connected, but got no session within %v", openTimeout)
	case err != nil:
		return nil, err
	case first.Ended != nil:
		return nil, reported(first.Ended)
	case first.Opened.GetSession() == 0 || max(first.LeaseMs, first.Opened.LeaseMs) == 0:
		return nil, errors.New("the first reply has no session or no lease")
	case open.Cell != "" && first.Opened.Cell != open.Cell: // Older replicas do not check this.
		return nil, fmt.Errorf("this replica belongs to the cell %s, and not to %s", first.Opened.Cell, open.Cell)
	}
	s.conn, s.replica = conn, first.Opened.Replica
	s.openedAt, s.roundTrip = time.Now(), time.Since(s.keepAlives.lastSent)
	return first, nil
}

// adopt makes s the current stream. Before it was dialed, the cell had reported the revision seen.
func (k *Keeper) adopt(s *stream, first *pb.SessionReply, seen uint64) {
	k.closeStream()
	k.watches.resumeAll()
	k.checkHistory(first.Opened, seen)
	k.stream, k.session.id, k.cell = s, first.Opened.Session, first.Opened.Cell
	k.log(slog.LevelDebug, "connected", "address", s.address)
	clear(k.router.errors)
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

// checkStream leaves a replica that is paused or cut off while its connection stays open.
func (k *Keeper) checkStream(clock *clock) {
	s := k.stream
	if s == nil {
		return
	}
	since := s.keepAlives.wantingSince
	if !since.IsZero() && clock.reached(since.Add(max(s.keepAlives.lease*2/3, maxSilence))) {
		k.loseStream(errors.New("the replica does not renew the lease"))
		return
	}
	if !k.replyIsDue() {
		s.silentSince, s.leaveAt = time.Time{}, time.Time{}
		return
	}
	if s.silentSince.IsZero() {
		s.silentSince = clock.now
	}
	// The limit grows until a call is answered. Otherwise a large message on a slow link would never get through.
	limit := min(max(10*s.roundTrip, minSilence), maxSilence) << min(k.router.silences, 3)
	if clock.reached(s.silentSince.Add(limit*2/5)) && len(s.keepAlives.unanswered) == 0 {
		s.keepAlives.early = clock.now
	}
	if clock.reached(s.silentSince.Add(limit)) && s.leaveAt.IsZero() {
		s.leaveAt = clock.now.Add(silenceRecheck)
	}
	if !s.leaveAt.IsZero() && clock.reached(s.leaveAt) {
		if len(k.session.window.calls) > 0 {
			k.router.silences++
		}
		k.loseStream(fmt.Errorf("the replica was silent for %v", limit))
	}
}

func (k *Keeper) replyIsDue() bool {
	s := k.stream
	return s.sending || s.endSent || s.watchSent || len(s.keepAlives.unanswered) > 0 || len(k.session.window.calls) > 0
}
