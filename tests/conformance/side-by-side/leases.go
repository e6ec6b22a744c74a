// Random calls of the service Lease. No lease ends by itself among them, because it would not at the same moment.

package main

import (
	"math"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

func (p *pair) leaseID() int64 { return pick[int64](p, 1, 2, 3, 4, 5, math.MaxInt64) }

func (p *pair) lease() {
	switch n := p.random.IntN(40); {
	case n < 13:
		ttl := pick[int64](p, 10_000, 86_400, 9_000_000_000, 9_000_000_001)
		p.call("Lease/LeaseGrant", &pb.LeaseGrantRequest{ID: p.leaseID(), TTL: ttl})
	case n < 17:
		p.call("Lease/LeaseRevoke", &pb.LeaseRevokeRequest{ID: pick(p, 0, p.leaseID(), p.leaseID(), p.leaseID())})
	case n < 27:
		p.call("Lease/LeaseTimeToLive", &pb.LeaseTimeToLiveRequest{ID: p.leaseID(), Keys: !p.oneIn(3)})
	case n < 31:
		p.call("Lease/LeaseLeases", &pb.LeaseLeasesRequest{})
	case n < 38:
		request := &pb.LeaseKeepAliveRequest{ID: p.leaseID()}
		p.both("Lease/LeaseKeepAlive", request, func(s *store) answer { return s.keepAlive(p.user, request) })
	default:
		p.shortLease()
	}
}

// shortLease lets each store choose an id and raise the TTL to its minimum.
func (p *pair) shortLease() {
	request := &pb.LeaseGrantRequest{TTL: pick[int64](p, -5, 0, 1, 2, 3)}
	p.both("Lease/LeaseGrant", request, func(s *store) answer {
		granted := s.unary(p.user, "Lease/LeaseGrant", request)
		if lease, ok := granted.message.(*pb.LeaseGrantResponse); ok {
			s.unary(p.user, "Lease/LeaseRevoke", &pb.LeaseRevokeRequest{ID: lease.ID})
		}
		return granted
	})
}

// expiry lets one lease with keys end by itself.
func (p *pair) expiry() {
	const id = 77
	watch := &pb.WatchCreateRequest{Key: []byte("leased/"), RangeEnd: []byte("leased0"), PrevKv: true}
	p.watchWhile([]*pb.WatchCreateRequest{watch}, func() {
		p.grpc("Lease/LeaseGrant", &pb.LeaseGrantRequest{ID: id, TTL: 4})
		for _, key := range []string{"leased/b", "leased/c", "leased/a"} {
			p.grpc("KV/Put", &pb.PutRequest{Key: []byte(key), Lease: id})
		}
		keys := &pb.RangeRequest{Key: watch.Key, RangeEnd: watch.RangeEnd}
		p.both("the end of a lease", keys, func(s *store) answer {
			for deadline := time.Now().Add(answerWithin); ; time.Sleep(100 * time.Millisecond) {
				left := s.unary(p.user, "KV/Range", keys)
				if found, _ := left.message.(*pb.RangeResponse); found.GetCount() == 0 || time.Now().After(deadline) {
					return left
				}
			}
		})
	})
	p.checkHistory()
}
