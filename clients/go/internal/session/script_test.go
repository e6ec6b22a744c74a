package session

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	. "bramah.example/bramah/internal/check"
	"bramah.example/bramah/internal/pb"
)

// script plays the replicas for a Keeper, in fake time. It fails the test if the Keeper leaks a goroutine.
type script struct {
	*Keeper
	*pipe     // The stream that was accepted last.
	t         *testing.T
	dials     chan *pipe
	successor chan *pb.Leader
	away      atomic.Pointer[distances] // If it is set, other addresses do not answer.
}

// pipe is one stream.
type pipe struct {
	alive   context.Context
	cut     context.CancelFunc
	address string
	replies chan *pb.SessionReply
	bytes   atomic.Uint64
	status  func() (string, error) // If it is nil, the replica refuses the call.

	guard  sync.Mutex
	seen   *pb.SessionRequest // All requests since the last look, merged.
	grants bool               // Whether it answers KeepAlives by itself.
}

func (s *script) Dial(ctx context.Context, address string) (Conn, error) {
	p := &pipe{address: address, replies: make(chan *pb.SessionReply, 64), seen: new(pb.SessionRequest), grants: true}
	p.alive, p.cut = context.WithCancel(ctx)
	select {
	case s.dials <- p:
		return p, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (s *script) AwaitLeader(ctx context.Context, _ string, _ uint64) (*pb.Leader, error) {
	select {
	case leader := <-s.successor:
		return leader, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (s *script) RoundTrip(_ context.Context, address string) (time.Duration, error) {
	away := s.away.Load()
	if away == nil {
		return 0, nil
	}
	if took, answers := (*away)[address]; answers {
		return took, nil
	}
	return 0, io.EOF
}

func (p *pipe) Send(request *pb.SessionRequest) error {
	p.guard.Lock()
	defer p.guard.Unlock()
	if request.KeepAlive && p.grants {
		p.replies <- &pb.SessionReply{LeaseMs: 12000}
	}
	return proto.UnmarshalOptions{Merge: true}.Unmarshal(Must(proto.Marshal(request)), p.seen)
}

func (p *pipe) Recv() (*pb.SessionReply, error) {
	select {
	case reply := <-p.replies:
		return reply, nil
	case <-p.alive.Done():
		return nil, io.EOF
	}
}

func (p *pipe) Received() uint64 { return p.bytes.Load() }

func (p *pipe) Cell() (string, error) {
	if p.status == nil {
		return "", nil
	}
	return p.status()
}

func (p *pipe) fallSilent() {
	p.guard.Lock()
	defer p.guard.Unlock()
	p.grants = false
}

// sent returns what the client has sent since the last look.
func (p *pipe) sent() *pb.SessionRequest {
	synctest.Wait()
	p.guard.Lock()
	defer p.guard.Unlock()
	seen := p.seen
	p.seen = new(pb.SessionRequest)
	return seen
}

// reply sends a message in protobuf's text format, and lets the client process it.
func (p *pipe) reply(format string, args ...any) {
	synctest.Wait()
	reply := new(pb.SessionReply)
	p.replies <- Must(reply, prototext.Unmarshal(fmt.Appendf(nil, format, args...), reply))
	synctest.Wait()
}

// play runs a test with session 1 open at replica "a", which leads.
func play(t *testing.T, test func(*testing.T, *script)) {
	synctest.Test(t, func(t *testing.T) {
		s := &script{t: t, dials: make(chan *pipe), successor: make(chan *pb.Leader)}
		connected := Async(func() (*Keeper, error) {
			return Connect(t.Context(), Config{
				Dialer: s, Addresses: []string{"a"}, Grace: 45 * time.Second, Timeout: 10 * time.Second,
				CacheBytes: 2000, Logger: slog.New(slog.DiscardHandler),
			})
		})
		s.accept(1, "")
		s.Keeper = Must(connected())
		defer s.Close()
		test(t, s)
	})
}

func (s *script) nextStream() *pb.OpenSession {
	s.t.Helper()
	select {
	case s.pipe = <-s.dials:
	case <-time.After(time.Minute):
		s.t.Fatal("the client did not connect")
	}
	return s.sent().Open
}

func (s *script) accept(session int, more string) *pb.OpenSession {
	s.t.Helper()
	open := s.nextStream()
	s.reply(`opened {session: %d lease_ms: 12000 replica: %d
		members [{replica: 1 client_address: "a"}, {replica: 2 client_address: "b"}]}
		leader {replica: 1 term: 1 address: "a"} %s`, session, s.address[0]-'a'+1, more)
	return open
}

func (s *script) reconnect(more string) {
	s.cut()
	s.accept(1, more)
}

// answer expects exactly one new call, answers it, and returns its operation.
func (s *script) answer(outcome string) *pb.Operation {
	s.t.Helper()
	calls := s.sent().Calls
	Equal(s.t, len(calls), 1)
	s.reply("answers {number: %d outcome {%s}}", calls[0].Number, outcome)
	return calls[0].Operation
}

func (s *script) start(message proto.Message) func() (*pb.Outcome, error) {
	defer synctest.Wait()
	return Async(func() (*pb.Outcome, error) { return s.Do(s.t.Context(), message) })
}

func (s *script) expectNumbers(want ...uint64) {
	s.t.Helper()
	var numbers []uint64
	for _, call := range s.sent().Calls {
		numbers = append(numbers, call.Number)
	}
	Equal(s.t, numbers, want)
}

func pass(duration time.Duration) {
	time.Sleep(duration)
	synctest.Wait()
}

func failedWith(t *testing.T, err error, code pb.Failure_Code, mayHaveBeenDone bool) {
	t.Helper()
	Equal(t, Code(err), code)
	Equal(t, err.(*Error).MayHaveBeenDone, mayHaveBeenDone)
}
