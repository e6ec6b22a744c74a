// Package testserver stands in for the package of k8s.io/apiserver that gives each storage test an etcd of its own.
//
// It starts $STORE_PROGRAM with $STORE_ARGUMENTS instead, in an empty folder. In the arguments, {clients} and {peers}
// stand for free addresses, and {progress} for how often an idle watch hears of progress.
package testserver

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"
	storagetesting "k8s.io/apiserver/pkg/storage/testing"
)

const readyWithin = time.Minute

// Another process can take a free port before the store does.
const startTries = 3

// NewTestConfig returns settings that a test may change. Only the interval of progress is passed on.
func NewTestConfig(testing.TB) *embed.Config { return &embed.Config{} }

// RunEtcd returns a client of a new store, which ends with the test.
func RunEtcd(t testing.TB, settings *embed.Config) *kubernetes.Client {
	t.Helper()
	progress := cmp.Or(cmp.Or(settings, &embed.Config{}).WatchProgressNotifyInterval, 10*time.Minute)
	for try := 1; ; try++ {
		client, err := start(t, progress)
		if err == nil {
			// Some tests count the requests.
			lists := storagetesting.NewKubernetesRecorder(client.Kubernetes)
			client.Kubernetes, client.KV = lists, storagetesting.NewKVRecorder(client.KV, lists)
			return client
		}
		if try == startTries {
			t.Fatal(err)
		}
	}
}

func start(t testing.TB, progress time.Duration) (*kubernetes.Client, error) {
	clients, peers := freeAddresses(t)
	fill := strings.NewReplacer("{clients}", clients, "{peers}", peers, "{progress}", fmt.Sprint(progress.Milliseconds(), "ms"))
	store := exec.Command(os.Getenv("STORE_PROGRAM"), strings.Fields(fill.Replace(os.Getenv("STORE_ARGUMENTS")))...)
	var output strings.Builder
	store.Dir, store.Stdout, store.Stderr = t.TempDir(), &output, &output
	if err := store.Start(); err != nil {
		return nil, err
	}
	running, ended := context.WithCancelCause(context.Background())
	go func() { ended(fmt.Errorf("the store ended: %v", store.Wait())) }()
	t.Cleanup(func() {
		_ = store.Process.Kill()
		<-running.Done()
		if t.Failed() {
			t.Logf("the log of the store:\n%s", &output)
		}
	})

	ctx, cancel := context.WithTimeout(running, readyWithin)
	defer cancel()
	// gRPC would wait for a second after a connection that was refused.
	for !listens(clients) && ctx.Err() == nil {
		time.Sleep(10 * time.Millisecond)
	}
	client, err := kubernetes.New(clientv3.Config{Endpoints: []string{"http://" + clients}, Logger: zap.NewNop()})
	if err != nil {
		return nil, err
	}
	t.Cleanup(func() { _ = client.Close() })
	for ctx.Err() == nil {
		if _, err = client.KV.Get(ctx, "ready"); err == nil {
			return client, nil
		}
		time.Sleep(10 * time.Millisecond)
	}
	return nil, fmt.Errorf("%w (%v)", context.Cause(ctx), err)
}

func listens(address string) bool {
	connection, err := net.DialTimeout("tcp", address, time.Second)
	return err == nil && connection.Close() == nil
}

func freeAddresses(t testing.TB) (string, string) {
	var addresses [2]string
	for i := range addresses {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		// Open until both are chosen, so that they differ.
		defer listener.Close()
		addresses[i] = listener.Addr().String()
	}
	return addresses[0], addresses[1]
}
