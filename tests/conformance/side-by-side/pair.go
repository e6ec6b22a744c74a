// Sends a call to both stores, and counts and prints differences.

package main

import (
	"fmt"
	"math/rand/v2"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
)

// How many differences of one sort are printed, and how much of each.
const (
	examples = 2
	longest  = 1500
)

var viaGateway, withOlder bool

type count struct{ all, different int }

type pair struct {
	// etcd, whose answers count as right, and Bramah.
	stores [2]*store
	random *rand.Rand
	// Who sends the next calls; empty for nobody.
	user      string
	passwords map[string]string
	// As etcd has them.
	revision, compacted int64
	compactions         []int64

	sent, refused int
	counts        map[string]count
	printed       map[string]int
	// The stores no longer hold the same, so that further differences would tell nothing.
	diverged bool
}

func newPair(etcd, bramah *store, random *rand.Rand) *pair {
	return &pair{
		stores: [2]*store{etcd, bramah}, random: random, revision: 1,
		passwords: map[string]string{}, counts: map[string]count{}, printed: map[string]int{},
	}
}

// call sends a unary call, now and then as JSON, and returns the response of etcd; nil if it refused.
func (p *pair) call(method string, request proto.Message) proto.Message {
	if p.differsOnPurpose(request) {
		return nil
	}
	if asJSON, snakeCase := p.oneIn(8), p.oneIn(2); asJSON && viaGateway && paths[method] != "" {
		return p.both(method+" as JSON", request, func(s *store) answer {
			return s.gateway(p.user, method, request, snakeCase)
		})
	}
	return p.grpc(method, request)
}

func (p *pair) grpc(method string, request proto.Message) proto.Message {
	return p.both(method, request, func(s *store) answer { return s.unary(p.user, method, request) })
}

func (p *pair) both(kind string, request proto.Message, send func(*store) answer) proto.Message {
	var answers [2]answer
	done := make(chan struct{})
	go func() {
		answers[1] = p.loggedIn(p.stores[1], send)
		close(done)
	}()
	answers[0] = p.loggedIn(p.stores[0], send)
	<-done

	if response, ok := answers[0].message.(interface{ GetHeader() *pb.ResponseHeader }); ok {
		p.revision = max(p.revision, response.GetHeader().GetRevision())
	}
	if !p.compare(kind, request, answers) && changesKeys(request) {
		p.checkHistory()
	}
	return answers[0].message
}

// loggedIn logs in again when a token is outdated, as clients do. When that happens depends on the kind of token.
func (p *pair) loggedIn(s *store, send func(*store) answer) answer {
	first := send(s)
	outdated := strings.HasSuffix(first.refusal, "invalid auth token") ||
		strings.HasSuffix(first.refusal, "revision of auth store is old")
	if outdated && p.logIn(s, p.user) {
		return send(s)
	}
	return first
}

func changesKeys(request proto.Message) bool {
	switch request.(type) {
	case *pb.PutRequest, *pb.DeleteRangeRequest, *pb.TxnRequest, *pb.CompactionRequest, *pb.LeaseRevokeRequest:
		return true
	}
	return false
}

// compare returns whether the answers are the same.
func (p *pair) compare(kind string, request proto.Message, answers [2]answer) bool {
	p.sent++
	if answers[0].message == nil {
		p.refused++
	}
	for i, one := range answers {
		if one.message != nil {
			answers[i].message = normal(request, one.message)
		}
	}
	same := answers[0].refusal == answers[1].refusal && proto.Equal(answers[0].message, answers[1].message)
	same = same || refusesStrangerFirst(request, answers) || (withOlder && hasChangedSince(kind, request, answers))
	tally := p.counts[kind]
	tally.all++
	if !same {
		tally.different++
		p.print(kind, request, answers)
	}
	p.counts[kind] = tally
	return same
}

// refusesStrangerFirst returns whether Bramah has refused a caller before it read a write that etcd found invalid.
func refusesStrangerFirst(request proto.Message, answers [2]answer) bool {
	isStranger := strings.HasSuffix(answers[1].refusal, "invalid auth token") ||
		strings.HasSuffix(answers[1].refusal, "user name is empty")
	return isStranger && changesKeys(request) && strings.Contains(answers[0].refusal, "InvalidArgument")
}

// hasChangedSince returns whether etcd 3.5 answers in a way that later versions do not.
func hasChangedSince(kind string, request proto.Message, answers [2]answer) bool {
	switch request := request.(type) {
	case *pb.AuthStatusRequest:
		// Only root may ask.
		return answers[0].message == nil
	case *pb.AuthRoleGetRequest:
		return request.Role == root
	case *pb.TxnRequest, *pb.HashKVRequest:
		// It looks for faults in another order, and has other codes for them.
		return answers[0].message == nil && answers[1].message == nil
	}
	return kind == "KV/RangeStream"
}

func (p *pair) print(kind string, request proto.Message, answers [2]answer) {
	sort := fmt.Sprintf("%s %.80s %.80s", kind, answers[0].refusal, answers[1].refusal)
	if p.printed[sort]++; p.printed[sort] > examples {
		return
	}
	var texts [2]string
	for i, one := range answers {
		texts[i] = one.refusal + text(one.message)
	}
	// Of long answers, the place where they begin to differ.
	from := 0
	for from < min(len(texts[0]), len(texts[1])) && texts[0][from] == texts[1][from] {
		from++
	}
	from = max(0, from-longest/3)
	fmt.Printf("call %d, %s, user %q, revision %d, compacted %d\n  request: %.*s\n",
		p.sent, kind, p.user, p.revision, p.compacted, longest, text(request))
	for i, s := range p.stores {
		fmt.Printf("  %-7s  %s%.*s\n", s.name+":", strings.Repeat("…", min(from, 1)), longest, texts[i][from:])
	}
}

func text(message proto.Message) string {
	if message == nil {
		return ""
	}
	return "{" + prototext.MarshalOptions{}.Format(message) + "}"
}

// checkHistory ends the run unless both stores have the same HashKV.
func (p *pair) checkHistory() {
	defer func(user string) { p.user = user }(p.user)
	p.user = root
	request := &pb.HashKVRequest{}
	var answers [2]answer
	for i, s := range p.stores {
		answers[i] = p.loggedIn(s, func(s *store) answer { return s.unary(root, "Maintenance/HashKV", request) })
	}
	if !p.compare("Maintenance/HashKV", request, answers) {
		p.diverged = true
	}
}

func (p *pair) oneIn(n int) bool { return p.random.IntN(n) == 0 }

func pick[T any](p *pair, choices ...T) T { return choices[p.random.IntN(len(choices))] }
