package session

import (
	"context"
	"time"

	"bramah.example/bramah/internal/pb"
)

const (
	registrationTimeout = time.Second
	epochTimeout        = 2 * time.Second
)

// View is one of the reads that a registered path covers.
type View int

// The views of a node.
const (
	Contents View = iota
	Stat
	Counter
	Listing
	viewCount
)

// Result is the result of a read. All readers of the cache share it, so it must not be modified.
type Result struct {
	Outcome *pb.Outcome
	Err     error
}

// cacheState is the part of the cache that outlives an epoch.
type cacheState struct {
	declared      map[string]bool
	mayBeDeclared bool
	epochs        uint64
	failures      int
	nextEpoch     time.Time
}

// Cached returns the cached result for a canonical path, or nil. It takes no lock and allocates nothing.
func (k *Keeper) Cached(path string, view View) *Result {
	// The lease is checked first: every invalidation that preceded it has then been applied to the entries.
	if e := k.epoch.Load(); e != nil && e.lease.Load().valid(time.Now()) {
		return e.entries.lookUp(path, view)
	}
	return nil
}

// Declare allows the current session to cache a subtree.
func (k *Keeper) Declare(ctx context.Context, root string) error {
	k.mu.Lock()
	declared := k.session.cache.declared[root] && !k.closed
	k.mu.Unlock()
	if declared {
		return nil
	}
	_, err := k.Do(ctx, &pb.DeclareCache{Path: root})
	if failure, ok := err.(*Error); ok && failure.MayHaveBeenDone {
		// A new leader may wait for this session's epoch from now on.
		k.mu.Lock()
		defer k.unlockAndStep()
		k.session.cache.mayBeDeclared = true
	}
	return err
}

// Fill serves a cache miss for a valid canonical path below root. It caches the result of read if the leader allows it.
func (k *Keeper) Fill(ctx context.Context, root, path string, view View, read func() (*pb.Outcome, error)) Result {
	if err := k.Declare(ctx, root); err != nil {
		// For the caller this is a read, which has no effect.
		return Result{Err: &Error{&pb.Failure{Code: Code(err), Message: describe(err)}, err}}
	}
	registered := k.register(ctx, root, path)
	outcome, err := read()
	result := Result{outcome, err}
	if code := Code(err); registered != nil && (err == nil || code == pb.Failure_NOT_FOUND || code == pb.Failure_WRONG_KIND) {
		k.mu.Lock()
		defer k.unlockAndStep()
		if e := k.epoch.Load(); e != nil {
			e.entries.store(registered, view, &result)
		}
	}
	return result
}

// register takes the mutex itself. It returns the path's entry once the leader has promised to invalidate it, or nil.
func (k *Keeper) register(ctx context.Context, root, path string) *entry {
	k.mu.Lock()
	k.checkEpoch(newClock())
	e := k.currentEpoch()
	if e == nil || k.closed || !k.session.cache.declared[root] {
		k.unlockAndStep()
		return nil
	}
	answered := e.register(path)
	k.unlockAndStep()
	if answered != nil {
		select {
		case <-answered:
		case <-time.After(registrationTimeout):
		case <-ctx.Done():
		}
	}
	return e.entries.find(path)
}

// Evict drops the cached paths that match, and tells the leader at once, so that writes no longer wait for them.
func (k *Keeper) Evict(match func(path string) bool) {
	k.mu.Lock()
	defer k.unlockAndStep()
	if e := k.epoch.Load(); e != nil {
		for path := range e.entries.byPath.Range {
			if path := path.(string); match(path) {
				e.entries.evict(path)
				e.mustSend = true
			}
		}
	}
}

// CacheUsage returns the number of cached paths, and their approximate size.
func (k *Keeper) CacheUsage() (paths, bytes int) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if e := k.epoch.Load(); e != nil {
		return e.entries.order.Len(), e.entries.bytes
	}
	return 0, 0
}

// currentEpoch returns the epoch if it belongs to the current stream and leader.
func (k *Keeper) currentEpoch() *epoch {
	e, leader := k.epoch.Load(), k.session.leader
	if e == nil || e.stream != k.stream || e.leader.Replica != leader.GetReplica() || e.leader.Term != leader.GetTerm() {
		return nil
	}
	return e
}

// checkEpoch ends an epoch whose leader does not answer, and begins one if there is none.
func (k *Keeper) checkEpoch(clock *clock) {
	state := &k.session.cache
	if e := k.currentEpoch(); e != nil {
		if !e.overdue(clock) {
			return
		}
		k.failEpoch()
	}
	wanted := len(state.declared) > 0 || state.mayBeDeclared
	if !wanted || k.stream == nil || k.session.leader == nil {
		return
	}
	// A closing client begins an empty epoch. Otherwise the end of its session would wait for its own cache lease.
	if k.closed || k.healthy() && clock.reached(state.nextEpoch) {
		k.endEpoch()
		state.epochs++
		k.epoch.Store(newEpoch(state.epochs, k.stream, k.session.leader, k.config.CacheBytes))
	}
}

func (k *Keeper) onCacheReply(reply *pb.CacheReply) {
	switch e := k.currentEpoch(); {
	case e == nil || reply.Epoch != e.number:
	case e.onReply(reply):
		k.session.cache.failures = 0
	default:
		k.failEpoch()
	}
}

func (k *Keeper) failEpoch() {
	k.endEpoch()
	state := &k.session.cache
	state.nextEpoch = time.Now().Add(Backoff(state.failures, 25*time.Millisecond, time.Second))
	state.failures++
}

// endEpoch empties the cache.
func (k *Keeper) endEpoch() {
	if e := k.epoch.Swap(nil); e != nil {
		for _, answered := range e.registering {
			close(answered)
		}
	}
}
