// Package transport connects to replicas with gRPC, and explains why a connection failed.
package transport

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"bramah.example/bramah/internal/pb"
	"bramah.example/bramah/internal/session"
)

const (
	maxReplyBytes = 16 << 20
	greetingBytes = 128
	// A fixed window spares the pings with which gRPC would estimate the bandwidth.
	windowBytes = 4 << 20
)

// Dialer implements [session.Dialer]. Its fields are those of bramah.Config.
type Dialer struct {
	TLS                                   *tls.Config // It is nil for plain text.
	CAFile, CertFile, KeyFile, ServerName string
	Token, TokenFile                      string
	Options                               []grpc.DialOption
}

// Dial implements [session.Dialer].
func (d *Dialer) Dial(ctx context.Context, address string) (session.Conn, error) {
	return d.open(ctx, address, "/bramah.v1.Bramah/Session")
}

const followMethod = "/bramah.leader.v1.Leadership/Follow"

// RoundTrip implements [session.Dialer].
func (d *Dialer) RoundTrip(ctx context.Context, address string) (time.Duration, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s, err := d.open(ctx, address, followMethod)
	if err != nil {
		return 0, err
	}
	began := time.Now()
	err = errors.Join(s.SendMsg(new(pb.FollowRequest)), s.CloseSend(), s.RecvMsg(new(pb.LeaderReport)))
	return time.Since(began), err
}

// AwaitLeader implements [session.Dialer].
func (d *Dialer) AwaitLeader(ctx context.Context, address string, term uint64) (*pb.Leader, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s, err := d.open(ctx, address, followMethod)
	if err != nil {
		return nil, err
	}
	report := new(pb.LeaderReport)
	err = errors.Join(s.SendMsg(new(pb.FollowRequest)), s.CloseSend())
	for err == nil && (report.Leader == 0 || report.Term <= term) {
		err = s.RecvMsg(report)
	}
	return &pb.Leader{Replica: report.Leader, Term: report.Term, Address: report.LeaderAddress}, err
}

func (d *Dialer) open(ctx context.Context, address, method string) (*stream, error) {
	token, err := d.token()
	if err != nil {
		return nil, err
	}
	if token != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+token)
	}
	socket, err := d.connect(ctx, address)
	if err != nil {
		return nil, err
	}
	defaults := []grpc.DialOption{
		grpc.WithAuthority(address), grpc.WithUserAgent("bramah-go"),
		grpc.WithStaticStreamWindowSize(windowBytes), grpc.WithStaticConnWindowSize(windowBytes),
	}
	// TLS is below gRPC, because gRPC would reduce its errors to text.
	required := []grpc.DialOption{
		grpc.WithContextDialer(socket.handOver), grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDisableRetry(),
	}
	channel, err := grpc.NewClient("passthrough:///replica", slices.Concat(defaults, d.Options, required)...)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { channel.Close() })
	kind := &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}
	call, err := channel.NewStream(ctx, kind, method, grpc.MaxCallRecvMsgSize(maxReplyBytes))
	if err != nil {
		return nil, socket.explain(err)
	}
	return &stream{call, socket, ctx, channel}, nil
}

// connect resolves the host anew each time. The connection is closed when the context ends.
func (d *Dialer) connect(ctx context.Context, address string) (*socket, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { conn.Close() })
	wire := &countingConn{Conn: conn}
	if d.TLS == nil {
		return &socket{Conn: wire, wire: wire}, nil
	}
	host, _, _ := net.SplitHostPort(address) // Dialing has validated the address.
	config, err := d.tlsConfig(host)
	if err != nil {
		return nil, err
	}
	secure := tls.Client(wire, config)
	if err := secure.HandshakeContext(ctx); err != nil {
		return nil, cmp.Or(explainTLS(err), fmt.Errorf("the TLS handshake broke off: %w; check that this port speaks TLS", err))
	}
	return &socket{Conn: secure, wire: wire}, nil
}

// countingConn counts bytes below TLS, because a whole TLS record may take long on a slow link.
type countingConn struct {
	net.Conn
	received atomic.Uint64
}

func (c *countingConn) Read(buffer []byte) (int, error) {
	n, err := c.Conn.Read(buffer)
	c.received.Add(uint64(n))
	return n, err
}

// socket remembers a TLS error. In TLS 1.3, the refusal of a client certificate arrives only after the handshake.
type socket struct {
	net.Conn
	greeting []byte // The first bytes from the replica.
	taken    atomic.Bool
	wire     *countingConn
	tlsError atomic.Pointer[error]
}

// handOver gives the connection to gRPC once, because the session decides where to reconnect.
func (s *socket) handOver(context.Context, string) (net.Conn, error) {
	if s.taken.Swap(true) {
		return nil, errors.New("the replica closed the connection")
	}
	return s, nil
}

func (s *socket) Read(buffer []byte) (int, error) {
	n, err := s.Conn.Read(buffer)
	// A TLS port answers plain text with a GOAWAY frame, whose text gRPC does not pass on.
	if room := greetingBytes - len(s.greeting); room > 0 {
		s.greeting = append(s.greeting, buffer[:min(n, room)]...)
		if bytes.Contains(s.greeting, []byte("speaks TLS only")) {
			s.tlsError.Store(new(fmt.Errorf("%w: this port speaks TLS only; use https://, and set CAFile", session.ErrTLS)))
		}
	}
	if err != nil {
		if explained := explainTLS(err); explained != nil {
			s.tlsError.Store(&explained)
		}
	}
	return n, err
}

func (s *socket) explain(err error) error {
	if explained := s.tlsError.Load(); explained != nil {
		return *explained
	}
	if err == io.EOF {
		return errors.New("the replica ended the stream")
	}
	message := status.Convert(err).Message()
	switch status.Code(err) {
	case codes.Unauthenticated:
		return session.Errorf(pb.Failure_UNAUTHENTICATED, "%s", message)
	case codes.PermissionDenied:
		return session.Errorf(pb.Failure_PERMISSION_DENIED, "%s", message)
	case codes.Unimplemented:
		return fmt.Errorf("this is not the client port of a Bramah replica: %w", err)
	}
	return errors.New(message)
}

type stream struct {
	grpc.ClientStream
	socket  *socket
	ctx     context.Context // It has the token, and outlasts the stream.
	channel *grpc.ClientConn
}

func (s *stream) Cell() (string, error) {
	reply := new(pb.StatusReply)
	switch err := s.channel.Invoke(s.ctx, "/bramah.v1.Bramah/Status", new(pb.StatusRequest), reply); status.Code(err) {
	case codes.OK:
		return reply.Cell, nil
	case codes.Unauthenticated, codes.PermissionDenied, codes.Unimplemented:
		return "", nil
	default:
		return "", s.socket.explain(err)
	}
}

func (s *stream) Send(request *pb.SessionRequest) error { return s.SendMsg(request) }

func (s *stream) Received() uint64 { return s.socket.wire.received.Load() }

func (s *stream) Recv() (*pb.SessionReply, error) {
	reply := new(pb.SessionReply)
	if err := s.RecvMsg(reply); err != nil {
		return nil, s.socket.explain(err)
	}
	return reply, nil
}
