// Command floods overloads a replica in several ways, and measures the puts of another client of that replica meanwhile.
//
// Some floods also go to a second cell on the same machine. That shows how much of a delay only comes from shared cores.
// It prints lines that begin with PASS, FAIL or NOTE.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

const leases = 100_000

// ctx limits the whole run.
var ctx context.Context

func main() {
	replica := flag.String("replica", "", "`address` of a replica of a new cell")
	neighbour := flag.String("neighbour", "", "`address` of a replica of another cell")
	flag.Parse()
	log.SetFlags(0)
	var cancel context.CancelFunc
	ctx, cancel = context.WithTimeout(context.Background(), 20*time.Minute)
	defer cancel()

	other, same, apart := pb.NewKVClient(dial(*replica)), dial(*replica), dial(*neighbour)
	for _, connection := range []*grpc.ClientConn{same, apart} {
		if _, err := pb.NewKVClient(connection).Put(ctx, &pb.PutRequest{Key: []byte("probe")}); err != nil {
			log.Fatal(err)
		}
	}
	probe(other, "no flood", func() error { time.Sleep(3 * time.Second); return nil })

	end := time.Now().Add(45 * time.Second)
	if err := leaseKeys(same, end); err != nil {
		log.Fatal(err)
	}
	time.Sleep(time.Until(end) - time.Second)
	probe(other, "100,000 leases end at once", func() error { return awaitNoKeys(same) })

	probe(other, "a watcher leaves 100 MB unread", func() error { return stalledWatcher(same) })
	probe(other, "100,000 grants, 1,000 at once", func() error { return grants(same) })
	probe(other, "the same at another cell", func() error { return grants(apart) })
	probe(other, "400,000 keep-alives, 1,000 at once", func() error { return keepAlives(same, 10) })
	probe(other, "the same at another cell", func() error { return keepAlives(apart, 10) })
	probe(other, "400,000 keep-alives, all at once", func() error { return keepAlives(same, 4000) })
	probe(other, "the same at another cell", func() error { return keepAlives(apart, 4000) })
}

func dial(address string) *grpc.ClientConn {
	connection, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		log.Fatal(err)
	}
	return connection
}

// probe puts a key again and again while a flood lasts. No call may fail, and the leader must stay.
func probe(client pb.KVClient, name string, flood func() error) {
	began, ended := time.Now(), make(chan error, 1)
	go func() { ended <- flood() }()
	var times []time.Duration
	var failure error
	var term uint64
	for len(times) == 0 || len(ended) == 0 {
		sent := time.Now()
		response, err := client.Put(ctx, &pb.PutRequest{Key: []byte("probe")})
		times = append(times, time.Since(sent).Round(100*time.Microsecond))
		if err == nil && term != 0 && response.Header.RaftTerm != term {
			err = errors.New("the leader has changed")
		}
		term = response.GetHeader().GetRaftTerm()
		if failure == nil {
			failure = err
		}
		time.Sleep(5 * time.Millisecond)
	}
	if err := errors.Join(failure, <-ended); err != nil {
		fmt.Printf("FAIL %s: %q\n", name, err)
	} else {
		fmt.Printf("PASS %s\n", name)
	}
	slices.Sort(times)
	fmt.Printf("NOTE %s, %.1f s: other puts take %v at the median, %v at p99, %v at most\n",
		name, time.Since(began).Seconds(), times[len(times)/2], times[len(times)*99/100], times[len(times)-1])
}

// parallel does the work for the numbers from 1 to count, and returns one of the errors.
func parallel(count, workers int, work func(number int) error) error {
	var group sync.WaitGroup
	failures := make(chan error, workers)
	for worker := range workers {
		group.Go(func() {
			for number := worker + 1; number <= count; number += workers {
				if err := work(number); err != nil {
					failures <- err
					return
				}
			}
		})
	}
	group.Wait()
	close(failures)
	return <-failures
}

// leaseKeys writes keys whose leases all end in the second before `end`.
func leaseKeys(connection *grpc.ClientConn, end time.Time) error {
	return parallel(leases, 1000, func(number int) error {
		request := &pb.LeaseGrantRequest{TTL: int64(time.Until(end).Seconds())}
		lease, err := pb.NewLeaseClient(connection).LeaseGrant(ctx, request)
		if err != nil {
			return err
		}
		_, err = pb.NewKVClient(connection).Put(ctx, &pb.PutRequest{Key: fmt.Appendf(nil, "k%d", number), Lease: lease.ID})
		return err
	})
}

func awaitNoKeys(connection *grpc.ClientConn) error {
	for {
		left, err := pb.NewKVClient(connection).Range(ctx, &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), CountOnly: true})
		if err != nil || left.Count == 0 {
			return err
		}
		time.Sleep(200 * time.Millisecond)
	}
}

// stalledWatcher reads its events only after all are written, and must get them all.
func stalledWatcher(connection *grpc.ClientConn) error {
	const writes = 2000
	key, value := []byte("watched"), make([]byte, 50_000)
	watching, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := pb.NewWatchClient(connection).Watch(watching)
	if err != nil {
		return err
	}
	create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: key, Fragment: true}}
	if err := stream.Send(&pb.WatchRequest{RequestUnion: create}); err != nil {
		return err
	}
	if _, err := stream.Recv(); err != nil {
		return err
	}
	err = parallel(writes, 1, func(int) error {
		_, err := pb.NewKVClient(connection).Put(ctx, &pb.PutRequest{Key: key, Value: value})
		return err
	})
	for events := 0; err == nil && events < writes; {
		var response *pb.WatchResponse
		if response, err = stream.Recv(); response.GetCanceled() {
			err = errors.New("the watch was cancelled")
		}
		events += len(response.GetEvents())
	}
	return err
}

func grants(connection *grpc.ClientConn) error {
	return parallel(leases, 1000, func(number int) error {
		_, err := pb.NewLeaseClient(connection).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: int64(number), TTL: 3600})
		return err
	})
}

// keepAlives renews the leases that grants has made. Each stream sends up to `ahead` requests before it has their answers.
func keepAlives(connection *grpc.ClientConn, ahead int) error {
	const each = 4000
	return parallel(100, 100, func(number int) error {
		stream, err := pb.NewLeaseClient(connection).LeaseKeepAlive(ctx)
		if err != nil {
			return err
		}
		answered := make(chan struct{}, each)
		defer close(answered)
		go func() {
			for sent := range each {
				if sent >= ahead {
					<-answered
				}
				// Recv reports why a stream has failed.
				if stream.Send(&pb.LeaseKeepAliveRequest{ID: int64((number*each+sent)%leases + 1)}) != nil {
					return
				}
			}
		}()
		for range each {
			if _, err := stream.Recv(); err != nil {
				return err
			}
			answered <- struct{}{}
		}
		return nil
	})
}
