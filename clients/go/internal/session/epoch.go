package session

import (
	"sync/atomic"
	"time"

	"bramah.example/bramah/internal/pb"
)

const (
	pathsPerRequest = 1024
	// This leaves room for one more path, and for the encoding, within the protocol's 256 KiB.
	pathBytesPerRequest = 240 << 10
)

// epoch is the cache's conversation with one leader on one stream. It owns the entries, so they end with it.
type epoch struct {
	lease   atomic.Pointer[cacheLease]
	entries entries

	number uint64
	stream *stream
	leader *pb.Leader

	sent, received uint64
	mustSend       bool
	registering    map[string]chan struct{} // Each channel is closed when the leader has answered.
	unsent         []string
	unanswered     []registrations
	renewSent      time.Time // It is zero unless a renewal is unanswered.
	nextRenew      time.Time
}

type registrations struct {
	paths []string
	sent  time.Time
}

// cacheLease is the period in which the leader acknowledges no write without invalidating this cache.
type cacheLease struct{ from, until time.Time }

// valid relies on the monotonic clock. That clock may stop during a suspend, and Go has no fast access to one that
// does not. The wall clock reveals a suspend, so it may end the lease early, but it can never extend it.
func (l *cacheLease) valid(now time.Time) bool {
	wall := now.UnixNano()
	return l != nil && now.Before(l.until) && l.from.UnixNano() <= wall && wall < l.until.UnixNano()
}

func newEpoch(number uint64, s *stream, leader *pb.Leader, maxBytes int) *epoch {
	return &epoch{
		number: number, stream: s, leader: leader, mustSend: true, registering: map[string]chan struct{}{},
		entries: entries{maxBytes: maxBytes, evicted: map[string]bool{}},
	}
}

// register returns a channel that is closed when the leader has answered, or nil if there is nothing to wait for.
func (e *epoch) register(path string) <-chan struct{} {
	if e.registering[path] == nil && e.entries.find(path) == nil && len(e.registering) < maxEntries {
		// An eviction that is reported later would cancel this registration.
		delete(e.entries.evicted, path)
		e.registering[path], e.unsent = make(chan struct{}), append(e.unsent, path)
	}
	return e.registering[path]
}

func (e *epoch) overdue(clock *clock) bool {
	return !e.renewSent.IsZero() && clock.reached(e.renewSent.Add(epochTimeout)) ||
		len(e.unanswered) > 0 && clock.reached(e.unanswered[0].sent.Add(epochTimeout))
}

func (e *epoch) nextRequest(clock *clock) *pb.CacheRequest {
	inUse := e.entries.order.Len()+len(e.registering) > 0
	renew := inUse && e.renewSent.IsZero() && clock.reached(e.nextRenew)
	if !renew && !e.mustSend && len(e.unsent) == 0 {
		return nil
	}
	e.sent++
	request := &pb.CacheRequest{
		Epoch: e.number, Number: e.sent, Leader: e.leader.Replica, Term: e.leader.Term, Acknowledged: e.received, Renew: renew,
	}
	if renew {
		e.renewSent = clock.now
	}
	if request.Evicted, request.Register = e.takePaths(); len(request.Register) > 0 {
		e.unanswered = append(e.unanswered, registrations{request.Register, clock.now})
	}
	e.mustSend = e.mustSend && len(e.entries.evicted) > 0
	return request
}

func (e *epoch) takePaths() (evicted, register []string) {
	size := 0
	hasRoom := func() bool { return len(evicted)+len(register) < pathsPerRequest && size < pathBytesPerRequest }
	for path := range e.entries.evicted {
		if !hasRoom() {
			break
		}
		evicted, size = append(evicted, path), size+len(path)
		delete(e.entries.evicted, path)
	}
	for ; len(e.unsent) > 0 && hasRoom(); e.unsent = e.unsent[1:] {
		register, size = append(register, e.unsent[0]), size+len(e.unsent[0])
	}
	return evicted, register
}

// onReply returns false if the epoch has failed.
func (e *epoch) onReply(reply *pb.CacheReply) bool {
	if reply.Reset_ || reply.Number != e.received+1 {
		return false
	}
	e.received++
	for _, path := range reply.Invalidated {
		e.entries.remove(path)
		e.mustSend = true
	}
	if len(reply.Registered) > 0 && !e.onRegistered(reply.Registered) {
		return false
	}
	if lease := millis(reply.LeaseMs); lease > 0 && !e.renewSent.IsZero() {
		e.lease.Store(&cacheLease{e.renewSent, e.renewSent.Add(lease - lease/8)})
		e.nextRenew, e.renewSent = e.renewSent.Add(lease/3), time.Time{}
	}
	return true
}

func (e *epoch) onRegistered(accepted []bool) bool {
	if len(e.unanswered) == 0 || len(e.unanswered[0].paths) != len(accepted) {
		return false
	}
	for i, path := range e.unanswered[0].paths {
		if accepted[i] {
			e.entries.add(path)
		}
		close(e.registering[path])
		delete(e.registering, path)
	}
	e.unanswered = e.unanswered[1:]
	return true
}
