package session

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"bramah.example/bramah/internal/pb"
)

const (
	// A session that makes this many writes within the period moves to the leader. Others stay spread over the cell.
	busyWrites = 10
	busyPeriod = 30 * time.Second

	minStay         = 200 * time.Millisecond
	moveInterval    = 10 * time.Second
	leaderlessLimit = time.Second
	leaderlessRetry = 500 * time.Millisecond
	suspicion       = 150 * time.Millisecond
	minHeadStart    = time.Second
)

// router has the state for choosing a replica.
type router struct {
	addresses []string // The configured ones, and then those of the members.
	members   []*pb.Member
	cursor    int
	errors    map[string]error // The last error of each address since the last success.
	refusal   error            // Set once all addresses have refused the client.

	attempts map[string]*attempt // By address.
	failing  []string            // The addresses that have failed since the last stream was opened, with the latest last.
	failures int                 // Consecutive failed attempts and short-lived streams.
	nextDial time.Time
	nextMove time.Time
	nextAsk  time.Time

	writes      int
	writesSince time.Time

	distances  distances
	surveyedAt time.Time
}

// attempt is a stream that is not open yet.
type attempt struct {
	cancel context.CancelFunc
	slowAt time.Time // From then on, another address may be tried beside it.
}

func newRouter(addresses []string) router {
	return router{
		addresses: addresses, cursor: rand.N(len(addresses)), errors: map[string]error{}, attempts: map[string]*attempt{},
		distances: distances{},
	}
}

// next returns an address that has not failed, or else the one that failed longest ago. It skips current and those that
// are being tried, and returns "" if none is left.
func (r *router) next(current string) (best string) {
	for offset := range r.addresses {
		address := r.addresses[(r.cursor+1+offset)%len(r.addresses)]
		if address != current && r.attempts[address] == nil &&
			(best == "" || slices.Index(r.failing, address) < slices.Index(r.failing, best)) {
			best = address
		}
	}
	return best
}

func (r *router) cancelAttempts() {
	for _, a := range r.attempts {
		a.cancel()
	}
	clear(r.attempts)
}

func (r *router) failedRounds() int { return r.failures / len(r.addresses) }

func (r *router) failed(address string, err error) {
	r.errors[address] = err
	r.failing = append(slices.DeleteFunc(r.failing, func(a string) bool { return a == address }), address)
	var pause time.Duration
	if r.failures++; r.failures%len(r.addresses) == 0 {
		pause = Backoff(r.failedRounds()-1, 10*time.Millisecond, 500*time.Millisecond)
	}
	if failure, ok := err.(*Error); ok {
		pause = max(pause, min(millis(failure.RetryAfterMs), openTimeout))
	}
	r.nextDial = time.Now().Add(pause)
}

// problems returns one error that lists and wraps the last error of each address.
func (r *router) problems() error {
	var all addressErrors
	for _, address := range r.addresses {
		text := "no answer yet"
		if err := r.errors[address]; err != nil {
			text, all.errors = describe(err), append(all.errors, err)
		}
		all.texts = append(all.texts, address+": "+text)
	}
	return &all
}

type addressErrors struct {
	texts  []string
	errors []error
}

func (e *addressErrors) Error() string   { return strings.Join(e.texts, "; ") }
func (e *addressErrors) Unwrap() []error { return e.errors }

func (r *router) countWrite(now time.Time) {
	if now.Sub(r.writesSince) > busyPeriod {
		r.writes, r.writesSince = 0, now
	}
	r.writes++
}

func (r *router) busy(now time.Time) bool {
	return r.writes >= busyWrites && now.Sub(r.writesSince) <= busyPeriod
}

// route connects if there is no stream, and looks for a better replica if there is one.
func (k *Keeper) route(clock *clock) {
	r, s, leader := &k.router, k.stream, k.session.leader
	switch {
	case k.session.ended != nil || k.closed && k.session.id == 0:
	case s == nil:
		k.dialNext(clock, "")
	case !s.leaderlessSince.IsZero() || !k.session.renewal.failingSince.IsZero():
		if len(r.addresses) > 1 && k.isUnserved(clock) {
			k.dialNext(clock, s.address)
		}
	case len(r.attempts) > 0:
	case leader.GetReplica() == s.replica:
		// The cell batches KeepAlives, so only a late answer to a call is suspicious this early.
		waits, roundTrip := len(k.session.window.calls) > 0, s.openedAt.Sub(s.openSent)
		if waits && clock.reached(k.session.renewal.silentSince.Add(suspicion+2*roundTrip)) && clock.reached(r.nextAsk) {
			r.nextAsk = clock.now.Add(moveInterval)
			k.askForSuccessor()
		}
	case r.distances.isFarther(leader.GetAddress(), s.address):
	case r.busy(clock.now) && !k.closed && slices.Contains(r.addresses, leader.GetAddress()):
		if clock.reached(s.openedAt.Add(minStay)) && clock.reached(r.nextMove) {
			r.nextMove = clock.now.Add(moveInterval)
			k.dial(leader.Address)
		}
	}
}

// dialNext tries the next address if that is due. Silent addresses must not use up the lease, so it does not wait for
// slow attempts while the lease lasts.
func (k *Keeper) dialNext(clock *clock, current string) {
	r := &k.router
	for _, a := range r.attempts {
		if !clock.now.Before(k.session.renewal.validUntil) || !clock.reached(a.slowAt) {
			return
		}
	}
	if address := r.next(current); address != "" && clock.reached(r.nextDial) {
		k.dial(address)
	}
}

// isUnserved reports whether the replica has known no leader, or got no lease from it, for too long.
func (k *Keeper) isUnserved(clock *clock) bool {
	since := k.stream.leaderlessSince
	return !since.IsZero() && clock.reached(since.Add(leaderlessLimit)) || k.session.renewal.searching(clock.now)
}

// askForSuccessor moves away from a silent leader as soon as another replica knows a newer one.
func (k *Keeper) askForSuccessor() {
	s, term := k.stream, k.session.leader.GetTerm()
	others := slices.DeleteFunc(slices.Clone(k.router.members), func(m *pb.Member) bool {
		return m.Replica == s.replica || !slices.Contains(k.router.addresses, m.ClientAddress)
	})
	if len(others) == 0 {
		return
	}
	k.tasks.Go(func() {
		ctx, cancel := context.WithTimeout(k.ctx, maxSilence)
		defer cancel()
		successor, err := k.config.Dialer.AwaitLeader(ctx, others[rand.N(len(others))].ClientAddress, term)
		k.mu.Lock()
		defer k.mu.Unlock()
		if err == nil && k.stream == s && len(k.router.attempts) == 0 && successor.Replica != s.replica &&
			slices.Contains(k.router.addresses, successor.Address) {
			k.dial(successor.Address)
		}
	})
}

func (k *Keeper) onDialFailure(address string, err error) {
	r := &k.router
	k.log(slog.LevelDebug, "cannot connect", "address", address, "reason", describe(err))
	r.failed(address, err)
	switch {
	case Code(err) == pb.Failure_SESSION_EXPIRED:
		k.endedBy(address, err)
		k.replaceSession()
	case k.stream != nil:
		r.nextDial = time.Now().Add(leaderlessRetry)
	case !slices.ContainsFunc(r.addresses, func(a string) bool { return !k.isRefusal(r.errors[a]) }):
		// The attempts continue afterwards, so that the client recovers when its credentials are renewed.
		r.refusal = Errorf(Code(err), "%w", r.problems())
		clear(r.errors)
		// A refusal to resume may concern only this session, whose number a wiped cell has reused.
		if k.session.id == 0 {
			k.failEverything(r.refusal)
		}
		k.expire(r.refusal)
		broadcast(&k.history.changed)
	}
}

func (k *Keeper) isRefusal(err error) bool {
	if errors.Is(err, ErrTLS) {
		return k.history.count == 0 // Once the settings have worked, the files are probably being renewed.
	}
	code := Code(err)
	return code != pb.Failure_CODE_UNSPECIFIED && code != pb.Failure_SESSION_EXPIRED && !transient(code)
}

func (k *Keeper) onLeader(leader *pb.Leader) {
	s, known := k.stream, k.session.leader
	switch {
	case leader == nil:
	case leader.Replica == 0:
		if s.leaderlessSince.IsZero() {
			s.leaderlessSince = time.Now()
		}
	case leader.Term >= known.GetTerm():
		k.session.leader, s.leaderlessSince = leader, time.Time{}
		k.session.window.retryNow()
		if leader.Term > known.GetTerm() {
			k.router.nextMove, k.router.nextAsk, k.session.cache.nextEpoch = time.Time{}, time.Time{}, time.Time{}
		}
	}
}

func (k *Keeper) onMembers(members []*pb.Member) {
	if len(members) == 0 {
		return
	}
	r := &k.router
	r.members, r.addresses = members, slices.Clone(k.config.Addresses)
	for _, member := range members {
		if a := member.ClientAddress; a != "" && !k.config.FixedAddresses && !slices.Contains(r.addresses, a) {
			r.addresses = append(r.addresses, a)
		}
	}
	maps.DeleteFunc(r.distances, func(a string, _ time.Duration) bool { return !slices.Contains(r.addresses, a) })
}

// AddAddresses gives further places to look for the cell, whose replicas may all have moved. They count until the cell
// names its members again.
func (k *Keeper) AddAddresses(addresses []string) {
	k.mu.Lock()
	defer k.unlockAndStep()
	for _, address := range addresses {
		if !slices.Contains(k.router.addresses, address) {
			k.router.addresses = append(slices.Clip(k.router.addresses), address)
		}
	}
}
