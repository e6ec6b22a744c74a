// Command history lets etcd's own client read and write a few keys concurrently, until it gets SIGTERM. Then it checks that
// all calls are linearizable, and that a watch has missed nothing.
//
// While it runs it prints "BEGAN slow MILLISECONDS" and "BEGAN failed ERROR" for such calls, with the milliseconds since 1970.
// In the end it prints PASS or FAIL.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	prefix       = "history/"
	keys         = 8
	answerWithin = 30 * time.Second
	slow         = 50 * time.Millisecond
)

func main() {
	endpoints := flag.String("endpoints", "", "`URLs`, separated by commas")
	user := flag.String("user", "", "`NAME:PASSWORD`, if Auth is enabled")
	authority := flag.String("cacert", "", "`file` with the authority of the servers")
	certificate := flag.String("cert", "", "`file` with a client certificate")
	key := flag.String("key", "", "`file` with its key")
	clients := flag.Int("clients", 4, "how many calls are under way at once")
	pause := flag.Duration("pause", 20*time.Millisecond, "between two calls of a client")
	flag.Parse()
	log.SetFlags(0)
	config := clientv3.Config{Endpoints: strings.Split(*endpoints, ","), DialTimeout: answerWithin, Logger: zap.NewNop()}
	config.Username, config.Password, _ = strings.Cut(*user, ":")
	if *authority != "" {
		config.TLS = must(transport.TLSInfo{TrustedCAFile: *authority, CertFile: *certificate, KeyFile: *key}.ClientConfig())
	}
	client := must(clientv3.New(config))
	running, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	first := settle(client, clientv3.OpDelete(prefix, clientv3.WithPrefix())).Del().Header.Revision
	events := make(chan []*mvccpb.Event)
	go func() { events <- watch(client, first+1) }()
	fmt.Println("started")

	var all []call
	var group sync.WaitGroup
	var adding sync.Mutex
	for number := range *clients {
		group.Go(func() {
			own := work(running, client, number, *pause)
			adding.Lock()
			defer adding.Unlock()
			all = append(all, own...)
		})
	}
	group.Wait()
	settle(client, clientv3.OpPut(prefix+"end", ""))
	select {
	case seen := <-events:
		if err := check(all, seen); err != nil {
			fmt.Println("FAIL the history is linearizable:", err)
			os.Exit(1)
		}
		fmt.Printf("PASS the history is linearizable\nNOTE %d calls and %d events were checked\n", len(all), len(seen))
	case <-time.After(answerWithin):
		log.Fatal("FAIL the watch did not get the last event")
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal("FAIL ", err)
	}
	return value
}

func settle(client *clientv3.Client, operation clientv3.Op) clientv3.OpResponse {
	ctx, cancel := context.WithTimeout(context.Background(), answerWithin)
	defer cancel()
	return must(client.Do(ctx, operation))
}

// watch returns the events before that of the key "end". The client resumes it by itself.
func watch(client *clientv3.Client, from int64) (events []*mvccpb.Event) {
	options := []clientv3.OpOption{clientv3.WithPrefix(), clientv3.WithRev(from), clientv3.WithPrevKV()}
	for response := range client.Watch(context.Background(), prefix, options...) {
		must(0, response.Err())
		for _, event := range response.Events {
			if string(event.Kv.Key) == prefix+"end" {
				return events
			}
			events = append(events, event)
		}
	}
	return must(events, fmt.Errorf("the watch has ended"))
}

func work(running context.Context, client *clientv3.Client, number int, pause time.Duration) (calls []call) {
	random, known := rand.New(rand.NewPCG(uint64(number), 0)), state{}
	for running.Err() == nil {
		one := call{kind: kind(random.IntN(int(kinds))), key: fmt.Sprint(prefix, random.IntN(keys)), began: time.Now()}
		one.value, one.expected = fmt.Sprint(number, ".", len(calls)), known[one.key].revision
		err := one.make(client)
		one.ended = time.Now()
		if err != nil {
			fmt.Println(one.began.UnixMilli(), "failed", err)
		} else if took := one.ended.Sub(one.began); took >= slow {
			fmt.Println(one.began.UnixMilli(), "slow", took.Milliseconds())
		}
		if one.found != nil {
			known = one.found
		}
		calls = append(calls, one)
		time.Sleep(pause)
	}
	return calls
}

// make leaves the revision at 0 if the outcome is unknown.
func (c *call) make(client *clientv3.Client) error {
	ctx, cancel := context.WithTimeout(context.Background(), answerWithin)
	defer cancel()
	list, write := clientv3.OpGet(prefix, clientv3.WithPrefix()), clientv3.OpPut(c.key, c.value)
	operation := map[kind]clientv3.Op{
		read: list, put: write, remove: clientv3.OpDelete(c.key),
		swap: clientv3.OpTxn([]clientv3.Cmp{clientv3.Compare(clientv3.ModRevision(c.key), "=", c.expected)}, []clientv3.Op{write}, nil),
	}[c.kind]
	response, err := client.Do(ctx, operation)
	switch {
	case err != nil:
	case c.kind == read:
		c.revision, c.found = response.Get().Header.Revision, state{}
		for _, kv := range response.Get().Kvs {
			c.found[string(kv.Key)] = entryOf(kv)
		}
	case c.kind == put:
		c.revision, c.wrote = response.Put().Header.Revision, true
	case c.kind == remove:
		c.revision, c.wrote = response.Del().Header.Revision, response.Del().Deleted > 0
	default:
		c.revision, c.wrote = response.Txn().Header.Revision, response.Txn().Succeeded
	}
	return err
}
