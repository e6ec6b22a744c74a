// Random calls of the service KV. Keys are few, so that calls meet each other.

package main

import (
	"bytes"
	"fmt"
	"math"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

var toTheEnd = []byte{0}

func (p *pair) key() []byte {
	switch {
	case p.oneIn(150):
		return nil
	case p.oneIn(10):
		return []byte(pick(p, "\x00", "\xff", "\xff\xff", "a", "a/", "a/1\x00", "a\xff", "b/", "/", "é"))
	}
	return fmt.Appendf(nil, "%s/%d", pick(p, "a", "b", "c", "d"), p.random.IntN(12))
}

// span returns a key and the end of a range.
func (p *pair) span() (key, end []byte) {
	switch n := p.random.IntN(20); {
	case n < 8:
		return p.key(), nil
	case n < 13:
		prefix := pick(p, "a", "b", "c", "d")
		return []byte(prefix + "/"), []byte(prefix + "0")
	case n < 16:
		key, end = p.key(), p.key()
		// Whether etcd permits a reversed range depends on the shape of its tree of grants.
		if p.user != "" && p.user != root && bytes.Compare(key, end) >= 0 {
			return key, nil
		}
		return key, end
	case n < 18:
		return p.key(), toTheEnd
	}
	return []byte{0}, toTheEnd
}

func (p *pair) value() []byte {
	if p.oneIn(100) {
		return bytes.Repeat([]byte{byte(p.random.IntN(256))}, p.random.IntN(2000))
	}
	return []byte(pick(p, "", "0", "1", "10", "x", "y", "\x00", "\xfe\xff", fmt.Sprint("v", p.sent)))
}

// someRevision prefers the borders of the history.
func (p *pair) someRevision() int64 {
	switch p.random.IntN(8) {
	case 0:
		return p.compacted + p.random.Int64N(3) - 1
	case 1:
		return p.revision + p.random.Int64N(3) - 1
	case 2:
		return pick[int64](p, -2, -1, 1, 2, math.MaxInt64)
	case 3, 4:
		return max(1, p.revision-p.random.Int64N(30))
	}
	return p.compacted + p.random.Int64N(p.revision-p.compacted+1)
}

func (p *pair) rangeRequest() *pb.RangeRequest {
	request := &pb.RangeRequest{Serializable: p.oneIn(5), KeysOnly: p.oneIn(5), CountOnly: p.oneIn(10)}
	request.Key, request.RangeEnd = p.span()
	if p.oneIn(3) {
		request.Limit = pick[int64](p, -1, 1, 1, 2, 3, 5, 10, 11, 25, math.MaxInt64)
	}
	if p.oneIn(4) {
		request.Revision = p.someRevision()
	}
	if p.oneIn(4) {
		request.SortOrder = pb.RangeRequest_SortOrder(p.enum(3))
		request.SortTarget = pb.RangeRequest_SortTarget(p.enum(5))
	}
	for _, filter := range []*int64{
		&request.MinModRevision, &request.MaxModRevision, &request.MinCreateRevision, &request.MaxCreateRevision,
	} {
		if p.oneIn(16) {
			*filter = p.someRevision()
		}
	}
	return request
}

// enum returns one of the values below n, and seldom one that does not exist.
func (p *pair) enum(n int32) int32 {
	// etcd 3.5 crashes on an unknown sort target.
	if withOlder {
		return p.random.Int32N(n)
	}
	if p.oneIn(100) {
		return n
	}
	return p.random.Int32N(n)
}

func (p *pair) putRequest() *pb.PutRequest {
	request := &pb.PutRequest{Key: p.key(), PrevKv: p.oneIn(3), IgnoreValue: p.oneIn(20), IgnoreLease: p.oneIn(20)}
	if !request.IgnoreValue || p.oneIn(5) {
		request.Value = p.value()
	}
	if p.oneIn(7) {
		request.Lease = p.leaseID()
	}
	return request
}

func (p *pair) deleteRequest() *pb.DeleteRangeRequest {
	request := &pb.DeleteRangeRequest{Key: p.key(), PrevKv: p.oneIn(2)}
	if p.oneIn(5) {
		request.Key, request.RangeEnd = p.span()
	}
	return request
}

func (p *pair) comparison() *pb.Compare {
	c := &pb.Compare{Key: p.key(), Result: pb.Compare_CompareResult(p.enum(4)), Target: pb.Compare_CompareTarget(p.enum(5))}
	if p.oneIn(4) {
		c.Key, c.RangeEnd = p.span()
	}
	operand := c.Target
	if p.oneIn(20) {
		operand = pb.Compare_CompareTarget(p.random.IntN(6))
	}
	switch operand {
	case pb.Compare_VERSION:
		c.TargetUnion = &pb.Compare_Version{Version: p.random.Int64N(5)}
	case pb.Compare_CREATE:
		c.TargetUnion = &pb.Compare_CreateRevision{CreateRevision: pick(p, 0, p.someRevision())}
	case pb.Compare_MOD:
		c.TargetUnion = &pb.Compare_ModRevision{ModRevision: pick(p, 0, p.someRevision())}
	case pb.Compare_VALUE:
		c.TargetUnion = &pb.Compare_Value{Value: p.value()}
	case pb.Compare_LEASE:
		c.TargetUnion = &pb.Compare_Lease{Lease: pick(p, 0, p.leaseID())}
	}
	return c
}

func (p *pair) txnRequest(depth int) *pb.TxnRequest {
	request := &pb.TxnRequest{}
	for range pick(p, 0, 1, 1, 1, 2, 3) {
		request.Compare = append(request.Compare, p.comparison())
	}
	for _, branch := range []*[]*pb.RequestOp{&request.Success, &request.Failure} {
		for range pick(p, 0, 1, 1, 2, 3, 5) {
			*branch = append(*branch, p.operation(depth))
		}
	}
	return request
}

func (p *pair) operation(depth int) *pb.RequestOp {
	switch n := p.random.IntN(300); {
	case n == 0:
		return &pb.RequestOp{}
	case n < 40 && depth < 3:
		return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: p.txnRequest(depth + 1)}}
	case n < 130:
		return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: p.rangeRequest()}}
	case n < 170:
		return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: p.deleteRequest()}}
	}
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: p.putRequest()}}
}

func (p *pair) write() {
	switch n := p.random.IntN(20); {
	case n < 9:
		p.call("KV/Put", p.putRequest())
	case n < 11:
		p.call("KV/DeleteRange", p.deleteRequest())
	default:
		request := p.txnRequest(0)
		spareEtcd(request, new(bool))
		p.call("KV/Txn", request)
	}
}

// spareEtcd keeps a transaction from asking for the old value or lease of a key that it may have deleted. Some of these
// pass etcd's checks, and then end its process.
func spareEtcd(request *pb.TxnRequest, deletes *bool) {
	for _, branch := range [][]*pb.RequestOp{request.Success, request.Failure} {
		for _, operation := range branch {
			if deletion := operation.GetRequestDeleteRange(); deletion != nil {
				*deletes = true
				// A range without an end escapes the check for keys that are changed twice.
				if bytes.Equal(deletion.RangeEnd, toTheEnd) {
					deletion.RangeEnd = []byte("\xff\xff\xff")
				}
			}
			if put := operation.GetRequestPut(); put != nil && *deletes {
				put.IgnoreValue, put.IgnoreLease = false, false
			}
			if nested := operation.GetRequestTxn(); nested != nil {
				spareEtcd(nested, deletes)
			}
		}
	}
}

func (p *pair) rangeStream() {
	request := p.rangeRequest()
	// Otherwise etcd sorts each piece and goes on after its last key, which repeats or skips keys.
	if request.SortOrder == pb.RangeRequest_NONE {
		request.SortTarget = pb.RangeRequest_KEY
	}
	p.both("KV/RangeStream", request, func(s *store) answer { return s.rangeStream(p.user, request) })
}

func (p *pair) compact(revision int64) {
	// Without `physical`, what watches and HashKV find would depend on how far the removal has come.
	request := &pb.CompactionRequest{Revision: revision, Physical: true}
	if p.call("KV/Compact", request) != nil {
		p.compacted, p.compactions = revision, append(p.compactions, revision)
	}
	p.checkHistory()
}

func (p *pair) hashKV() {
	revision := max(0, pick(p, 0, p.someRevision()))
	// For the revision of a compaction, etcd answers with what it computed then, from versions that are gone since.
	if slices.Contains(p.compactions, revision) {
		revision = 0
	}
	p.call("Maintenance/HashKV", &pb.HashKVRequest{Revision: revision})
}

// limits tries the largest requests, and those that are too large.
func (p *pair) limits() {
	puts := func(prefix string, n int) (operations []*pb.RequestOp) {
		for i := range n {
			put := &pb.PutRequest{Key: fmt.Appendf(nil, "many/%s%d", prefix, i)}
			operations = append(operations, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}})
		}
		return operations
	}
	for _, n := range []int{128, 129} {
		p.grpc("KV/Txn", &pb.TxnRequest{Success: puts("", n)})
		p.grpc("KV/Txn", &pb.TxnRequest{Failure: puts("", n)})
		nested := &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Success: puts("inner", n-100)}}}
		p.grpc("KV/Txn", &pb.TxnRequest{Success: append(puts("", 99), nested)})
	}
	for i, size := range []int{1 << 20, 3<<19 - 1000, 3<<19 + 1000} {
		p.grpc("KV/Put", &pb.PutRequest{Key: fmt.Appendf(nil, "many/large%d", i), Value: make([]byte, size)})
	}
	p.grpc("KV/Put", &pb.PutRequest{Key: append([]byte("many/"), make([]byte, 100_000)...)})
	all := &pb.RangeRequest{Key: []byte("many/"), RangeEnd: []byte("many0")}
	p.grpc("KV/Range", all)
	p.both("KV/RangeStream", all, func(s *store) answer { return s.rangeStream(p.user, all) })
	// One revision with more than fits into a message.
	whole := &pb.WatchCreateRequest{Key: all.Key, RangeEnd: all.RangeEnd, PrevKv: true}
	inFragments := &pb.WatchCreateRequest{Key: all.Key, RangeEnd: all.RangeEnd, PrevKv: true, Fragment: true}
	p.watchWhile([]*pb.WatchCreateRequest{whole, inFragments}, func() {
		p.grpc("KV/DeleteRange", &pb.DeleteRangeRequest{Key: all.Key, RangeEnd: all.RangeEnd})
	})
	p.compact(p.revision)
}
