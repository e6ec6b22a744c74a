package bramah_test

import (
	"context"
	"log"
	"os"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health/grpc_health_v1"

	"bramah.example/bramah"
	"bramah.example/bramah/grpcresolver"
	. "bramah.example/bramah/internal/check"
)

// The guides in docs/ show the marked blocks of this file.

// guide runs a snippet until it has logged the wanted text, and then cancels its context.
func guide(t *testing.T, want string, snippet func(context.Context, *bramah.Client) error) {
	t.Helper()
	ctx, cancel := context.WithCancel(Context(t))
	defer cancel()
	log.SetOutput(logTrigger{want, cancel})
	defer log.SetOutput(os.Stderr)
	OK(t, snippet(ctx, cell.Client(t)))
	if ctx.Err() != context.Canceled {
		t.Fatalf("the snippet did not log %q", want)
	}
}

type logTrigger struct {
	text string
	fire func()
}

func (l logTrigger) Write(line []byte) (int, error) {
	if strings.Contains(string(line), l.text) {
		l.fire()
	}
	return len(line), nil
}

func TestGuideGettingStarted(t *testing.T) {
	skipIn(t, "secured", "the snippet has no credentials")
	guide(t, "visitor 1", func(ctx context.Context, other *bramah.Client) error {
		addresses := cell.Addresses()
		OK(t, other.Counter("/visits").Reset(ctx, 0))
		// guide: getting-started
		client, err := bramah.Connect(ctx, bramah.Config{Addresses: addresses})
		if err != nil {
			return err
		}
		defer client.Close()
		if _, err := client.Set(ctx, "/greeting", []byte("hello")); err != nil {
			return err
		}
		visitor, err := client.Counter("/visits").Add(ctx, 1)
		if err != nil {
			return err
		}
		log.Println("visitor", visitor)
		// end guide
		return nil
	})
}

func work(ctx context.Context, sequencer bramah.Sequencer) error {
	defer log.Println("working under", sequencer)
	return ctx.Err()
}

func TestGuideLocks(t *testing.T) {
	guide(t, "/jobs/backup#x", func(ctx context.Context, client *bramah.Client) error {
		// guide: locks
		lock, err := client.Lock(ctx, "/jobs/backup")
		if err != nil {
			return err
		}
		defer lock.Unlock(ctx)
		// The work's context is also cancelled as soon as the lock cannot be trusted.
		return lock.Do(ctx, func(ctx context.Context) error { return work(ctx, lock.Sequencer()) })
		// end guide
	})
}

func TestGuideElections(t *testing.T) {
	guide(t, "/service/leader#x", func(ctx context.Context, client *bramah.Client) error {
		// guide: elections
		leadership, err := client.Election("/service/leader").Campaign(ctx, "node-1")
		if err != nil {
			return err
		}
		defer leadership.Resign(ctx)
		log.Println("node-1 leads in term", leadership.Term())
		return leadership.Do(ctx, func(ctx context.Context) error { return work(ctx, leadership.Sequencer()) })
		// end guide
	})
}

func TestGuideObserve(t *testing.T) {
	guide(t, "node-2 leads", func(ctx context.Context, client *bramah.Client) error {
		Must(client.Election("/service/leader").Campaign(ctx, "node-2"))
		// guide: observe
		for leader, err := range client.Election("/service/leader").Observe(ctx) {
			if err != nil {
				return err
			}
			if leader.Term != 0 { // Term 0 means that nobody leads.
				log.Println(leader.Value, "leads in term", leader.Term)
			}
		}
		// end guide
		return nil
	})
}

func TestGuideWatching(t *testing.T) {
	guide(t, "/config/colour written", func(ctx context.Context, client *bramah.Client) error {
		go func() {
			for ; ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
				client.Set(ctx, "/config/colour", nil, bramah.WithParents())
			}
		}()
		// guide: watching
		watch, err := client.Watch(ctx, "/config", bramah.Subtree())
		if err != nil {
			return err
		}
		defer watch.Close()
		for event, err := range watch.Events() {
			switch {
			case err != nil:
				return err
			case event.Kind == bramah.EventGap:
				log.Println("read /config again: changes may be missing up to", event.Revision)
			default:
				log.Println(event.Path, event.Kind)
			}
		}
		// end guide
		return nil
	})
}

func TestGuideDiscovery(t *testing.T) {
	guide(t, "web-1 is at 10.0.0.7:8080", func(ctx context.Context, client *bramah.Client) error {
		// guide: discovery
		here, err := client.Register(ctx, "web", bramah.Instance{ID: "web-1", Address: "10.0.0.7", Port: 8080})
		if err != nil {
			return err
		}
		defer here.Close(ctx)
		for instances, err := range client.WatchService(ctx, "web") {
			if err != nil {
				return err
			}
			for _, instance := range instances {
				log.Println(instance.ID, "is at", instance.HostPort())
			}
		}
		// end guide
		return nil
	})
}

func TestGuideResolver(t *testing.T) {
	guide(t, "bramah service lookup carts", func(ctx context.Context, client *bramah.Client) error {
		// guide: resolver
		conn, err := grpc.NewClient("bramah:///carts",
			grpc.WithResolvers(grpcresolver.New(client)),
			grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			return err
		}
		defer conn.Close()
		carts := grpc_health_v1.NewHealthClient(conn)
		// end guide
		Eventually(t, func() bool {
			log.Println(carts.Check(ctx, &grpc_health_v1.HealthCheckRequest{}))
			return ctx.Err() != nil
		})
		return nil
	})
}

func TestGuideSessions(t *testing.T) {
	guide(t, "continue", func(ctx context.Context, client *bramah.Client) error {
		// guide: sessions
		for status := range client.WatchSession(ctx) {
			switch status.State {
			case bramah.SessionJeopardy:
				log.Println("pause")
			case bramah.SessionHealthy:
				log.Println("continue in session", status.ID)
			case bramah.SessionExpired:
				log.Println("start again:", status.Err)
			}
		}
		// end guide
		return nil
	})
}

func TestGuideEphemeral(t *testing.T) {
	guide(t, "ephemeral: true", func(ctx context.Context, client *bramah.Client) error {
		// guide: ephemeral
		here, err := client.Ephemeral(ctx, "/members/node-1", []byte("10.0.0.1:80"))
		if err != nil {
			return err
		}
		defer here.Close(ctx)
		// end guide
		log.Println("ephemeral:", Must(client.Stat(ctx, "/members/node-1")).Ephemeral)
		return nil
	})
}

func TestGuideCaching(t *testing.T) {
	guide(t, "green", func(ctx context.Context, client *bramah.Client) error {
		Must(client.Set(ctx, "/shop/settings/colour", []byte("green"), bramah.WithParents()))
		// guide: caching
		settings, err := client.Cache(ctx, "/shop/settings")
		if err != nil {
			return err
		}
		colour, err := settings.Get(ctx, "/shop/settings/colour")
		// end guide
		log.Println(string(colour.Contents))
		return err
	})
}

func TestGuideTransactions(t *testing.T) {
	guide(t, "sold: true", func(ctx context.Context, client *bramah.Client) error {
		Must(client.Txn().Then(bramah.OpMkdirAll("/shop/orders"), bramah.OpReset("/shop/stock", 1)).Commit(ctx))
		// guide: transactions
		result, err := client.Txn().
			If(bramah.CounterIs("/shop/stock", bramah.Greater, 0)).
			Then(bramah.OpAdd("/shop/stock", -1), bramah.OpSet("/shop/orders/1", []byte("a red chair"))).
			Commit(ctx)
		if err != nil {
			return err
		}
		log.Println("sold:", result.Succeeded)
		// end guide
		return nil
	})
}
