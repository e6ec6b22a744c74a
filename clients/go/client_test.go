package bramah_test

import (
	"context"
	"crypto/tls"
	"net"
	"os"
	"runtime"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"bramah.example/bramah"
	"bramah.example/bramah/bramahtest"
	. "bramah.example/bramah/internal/check"
	"bramah.example/bramah/internal/pb"
	"bramah.example/bramah/internal/transport"
)

func TestBadSettingsAreExplained(t *testing.T) {
	good := cell.Addresses()
	for advice, config := range map[string]bramah.Config{
		"Addresses is empty":   {},
		"not one address":      {Addresses: []string{good[0] + "," + good[0]}},
		"HOST:PORT":            {Addresses: []string{"tcp://" + good[0]}},
		"use https://":         {Addresses: []string{"http://" + good[0]}, ServerName: "localhost"},
		"from 1s to 60s":       {Addresses: good, Lease: 12},
		"cannot read CAFile":   {Addresses: good, CAFile: "missing"},
		"no PEM certificate":   {Addresses: good, CAFile: "go.mod"},
		"cannot load CertFile": {Addresses: good, CertFile: "go.mod"},
		"go.mod must contain":  {Addresses: good, TokenFile: "go.mod"},
		"larger than 4 MiB":    {Addresses: good, TokenFile: "/dev/zero"},
	} {
		err := Err(bramah.Connect(t.Context(), config))
		Is(t, err, bramah.ErrInvalidArgument)
		Says(t, err, advice)
	}
}

func TestADeadAddressIsReportedOrSkipped(t *testing.T) {
	mute := Must(net.Listen("tcp", "127.0.0.1:0"))
	defer mute.Close()
	dead := mute.Addr().String()
	_, err := bramah.Connect(t.Context(), bramah.Config{Addresses: []string{dead}, Timeout: 50 * time.Millisecond})
	Is(t, err, bramah.ErrUnavailable, context.DeadlineExceeded)
	Says(t, err, dead)
	Says(t, err, "had no effect")

	t.Setenv("BRAMAH_ADDRESSES", dead+", http://"+cell.Addresses()[0]+"/")
	client := Must(bramah.Connect(Context(t), bramah.Config{Addresses: bramah.ConfigFromEnv().Addresses}))
	defer client.Close()
	Equal(t, client.Session().Cell, cell.Name())
}

func TestAnotherCellThanTheExpectedOneIsAFailedAddress(t *testing.T) {
	t.Setenv("BRAMAH_EXPECT_CELL", "elsewhere")
	config := cell.Config()
	config.ExpectCell, config.Timeout = bramah.ConfigFromEnv().ExpectCell, 200*time.Millisecond
	Eventually(t, func() bool { // A stalled or distant replica may need longer to answer.
		err := Err(bramah.Connect(t.Context(), config))
		Is(t, err, bramah.ErrUnavailable)
		config.Timeout *= 2
		return strings.Contains(err.Error(), "elsewhere") && strings.Contains(err.Error(), cell.Name())
	})
	config.ExpectCell = cell.Name()
	Must(bramah.Connect(Context(t), config)).Close()
}

func TestCloseEndsEverything(t *testing.T) {
	ctx, before := Context(t), runtime.NumGoroutine()
	client := cell.Client(t)
	here := Must(client.Ephemeral(ctx, "/closing/here", nil))
	lock, cache := Must(client.Lock(ctx, "/closing")), Must(client.Cache(ctx, "/closing"))
	waiter := queueUp(ctx, t, client, "/closing")
	watch := Must(client.Watch(ctx, "/closing"))
	Must(cache.Get(ctx, "/closing/here"))
	client.Close()
	for _, err := range []error{
		here.Err(), context.Cause(lock.Context()), Err(waiter()), finalError(watch.Events()), client.Session().Err,
		Err(cache.Get(ctx, "/closing/here")), Err(client.Get(ctx, "/")), Err(client.Watch(ctx, "/")),
	} {
		Is(t, err, bramah.ErrClosed)
	}
	Eventually(t, func() bool { return runtime.NumGoroutine() <= before })
}

func TestCredentials(t *testing.T) {
	skipIn(t, "secured", "it needs the shared cell as one without TLS")
	t.Parallel()
	ctx, ours, theirs := Context(t), t.TempDir(), t.TempDir()
	issue := func(folder string) {
		command(t, "cert", "authority", "--folder", folder)
		command(t, "cert", "member", "--folder", folder, "--cell", "west", "localhost")
		command(t, "cert", "user", "--folder", folder, "alice")
		command(t, "token", "key", folder+"/key")
		OK(t, os.WriteFile(folder+"/token", []byte(command(t, "token", "create", "bob", "--key-file", folder+"/key")), 0o600))
	}
	issue(ours)
	issue(theirs)
	ca := ours + "/ca.pem"
	secure := bramahtest.Start(t, bramahtest.WithConfig(bramah.Config{CAFile: ca, CertFile: ours + "/alice.pem"}),
		bramahtest.WithFlags("--tls-cert", ours+"/localhost.pem", "--tls-ca", ca, "--tls-member-name", "member.west.bramah",
			"--token-key-file", ours+"/key", "--require-identity"))
	at := secure.Addresses()

	for _, c := range []struct {
		config bramah.Config
		kind   error
		advice string
	}{
		{bramah.Config{Addresses: at, CAFile: theirs + "/ca.pem"}, bramah.ErrTLS, "set CAFile"},
		{bramah.Config{Addresses: at, CAFile: ca, ServerName: "other"}, bramah.ErrTLS, "set ServerName"},
		{bramah.Config{Addresses: at, CAFile: ca, CertFile: theirs + "/alice.pem"}, bramah.ErrTLS, "check that CertFile"},
		{bramah.Config{Addresses: at}, bramah.ErrTLS, "https://"},
		{bramah.Config{Addresses: cell.Addresses(), CAFile: ca}, bramah.ErrTLS, "does not speak TLS"},
		{bramah.Config{Addresses: at, CAFile: ca}, bramah.ErrUnauthenticated, "token"},
		{bramah.Config{Addresses: at, CAFile: ca, Token: "wrong"}, bramah.ErrUnauthenticated, "token"},
	} {
		t.Run(c.advice, func(t *testing.T) {
			err := Err(bramah.Connect(ctx, c.config))
			Is(t, err, c.kind)
			Says(t, err, c.advice)
			OK(t, ctx.Err())
		})
	}
	fromWindows := func(name string) string {
		text := "\ufeff" + strings.ReplaceAll(string(Must(os.ReadFile(ours+name))), "\n", "\r\n")
		OK(t, os.WriteFile(ours+name+".txt", []byte(text), 0o600))
		return ours + name + ".txt"
	}
	Must(bramah.Connect(ctx, bramah.Config{
		Addresses: at, CAFile: fromWindows("/ca.pem"), CertFile: fromWindows("/alice.pem"), TokenFile: fromWindows("/token"),
	})).Close()
	bearer := Must(bramah.Connect(ctx, bramah.Config{Addresses: at, CAFile: ca, TokenFile: ours + "/token"}))
	defer bearer.Close()

	// The session and its lock survive the replacement of the authority, all certificates and the token.
	client := secure.Client(t)
	lock := Must(client.Lock(ctx, "/lock"))
	secure.Kill(0)
	for _, name := range []string{"/key", "/token", "/ca.pem", "/localhost.pem", "/alice.pem"} {
		OK(t, os.Rename(theirs+name, ours+name))
	}
	secure.Restart(t, 0)
	OK(t, bearer.CheckSequencer(ctx, lock.Sequencer()))
	OK(t, lock.Unlock(ctx))
}

func TestAReplicaNamesItsCellAfterItHasRefusedASession(t *testing.T) {
	ctx, client, _ := setUp(t)
	config := cell.Config()
	for method, name := range map[string]string{"Status": client.Session().Cell, "Unimplemented": ""} {
		dialer := &transport.Dialer{CAFile: config.CAFile, CertFile: config.CertFile}
		if config.CAFile != "" {
			dialer.TLS = new(tls.Config)
		}
		dialer.Options = append(dialer.Options, grpc.WithUnaryInterceptor(func(ctx context.Context, called string,
			request, reply any, conn *grpc.ClientConn, next grpc.UnaryInvoker, options ...grpc.CallOption,
		) error {
			return next(ctx, strings.Replace(called, "Status", method, 1), request, reply, conn, options...)
		}))
		conn := Must(dialer.Dial(ctx, cell.Addresses()[0]))
		OK(t, conn.Send(&pb.SessionRequest{Open: &pb.OpenSession{Session: 1 << 62, Nonce: make([]byte, 16)}}))
		Equal(t, Must(conn.Recv()).Ended != nil, true)
		Equal(t, Must(conn.Cell()), name)
	}
}
