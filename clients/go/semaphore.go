package bramah

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"time"

	"bramah.example/bramah/internal/cells"
	"bramah.example/bramah/internal/pb"
	"bramah.example/bramah/internal/session"
)

const (
	maxPermits = 10_000
	// In a cell that cannot count permits, a client waits for so many of them at once.
	maxQueues      = 64
	recheckPermits = 250 * time.Millisecond
)

// Semaphore limits how many clients, in any language, do something at the same time. Each permit is the lock of a file
// in its directory. A free permit goes to the client that has waited longest.
type Semaphore struct {
	client  *Client
	path    string
	permits int
}

// Semaphore returns the semaphore in the directory at path, without contacting the cell. It has 1 to 10,000 permits, and
// all its concurrent users must give the same number.
func (c *Client) Semaphore(path string, permits int) Semaphore { return Semaphore{c, path, permits} }

// Acquire waits for a permit, as [Client.Lock] waits for a lock. The only valid option is [WithLockDelay].
func (s Semaphore) Acquire(ctx context.Context, options ...LockOption) (*Permit, error) {
	permit, err := s.acquire(ctx, lockSettingsOf(true, options))
	return permit, wrap("acquire a permit of", s.path, err)
}

// TryAcquire is like Acquire, but fails with [ErrLockHeld] if no permit is free.
func (s Semaphore) TryAcquire(ctx context.Context, options ...LockOption) (*Permit, error) {
	ctx, cancel := s.client.keeper.WithTimeout(ctx)
	defer cancel()
	permit, err := s.acquire(ctx, lockSettingsOf(false, options))
	return permit, wrap("acquire a permit of", s.path, err)
}

func (s Semaphore) acquire(ctx context.Context, settings lockSettings) (*Permit, error) {
	if s.permits < 1 || s.permits > maxPermits {
		return nil, invalid("a semaphore can have 1 to %d permits, not %d", maxPermits, s.permits)
	}
	if settings != (lockSettings{wait: settings.wait, delay: settings.delay}) {
		return nil, invalid("the only valid option is WithLockDelay")
	}
	p := &Permit{}
	err := s.enter(ctx, p, settings)
	if err == nil {
		err = s.checkNumber(ctx, p, settings.wait)
	}
	if err == nil {
		p.lock, err = s.takeFree(ctx, p, settings)
	}
	if err != nil {
		discard([]*session.Handle{p.directory, p.number})
		if cells.Refused(err) { // The directory was mounted just after it was opened.
			return s.acquire(ctx, settings)
		}
		return nil, err
	}
	return p, nil
}

func (s Semaphore) permitPath(index int) string { return s.path + "/" + strconv.Itoa(index) }

func (s Semaphore) inUse() error {
	return session.Errorf(pb.Failure_LOCK_HELD, "all %d permits are in use", s.permits)
}

// enter acquires the lock of the directory, which only as many clients share as there are permits.
func (s Semaphore) enter(ctx context.Context, p *Permit, settings lockSettings) (err error) {
	request := &pb.OpenNode{
		Path: s.path, Mode: &pb.Mode{Write: true}, Create: &pb.Creation{Kind: pb.Kind_KIND_DIRECTORY, Parents: true},
		Permits: uint32(s.permits), TryAcquire: true, Shared: true,
	}
	if s.permits == 1 { // Otherwise a failed holder would block the other permits too.
		request.LockDelayMs = uint32(settings.delay.Milliseconds())
	}
	if p.directory, err = s.client.open(ctx, settings.wait, request); err != nil {
		return unlessDenied(err)
	}
	_, err = p.directory.Acquire(ctx, true, settings.wait)
	return err
}

func unlessDenied(err error) error {
	if session.Code(err) == pb.Failure_PERMISSION_DENIED {
		return nil
	}
	return err
}

func (s Semaphore) checkNumber(ctx context.Context, p *Permit, wait bool) (err error) {
	path, ours := s.path+"/permits", strconv.Itoa(s.permits)
	creation := &pb.Creation{Kind: pb.Kind_KIND_FILE, Ephemeral: true, Parents: true, Contents: []byte(ours)}
	if p.number, err = s.client.open(ctx, wait, &pb.OpenNode{Path: path, Mode: &pb.Mode{Read: true}, Create: creation}); err != nil {
		return unlessDenied(err)
	}
	if p.include(p.number); p.number.Created {
		return nil
	}
	// The file exists while it is open. If the session has expired meanwhile, the next step reports that.
	file, err := outlastOutage(ctx, s.client, s.path, func() (File, error) { return s.client.Get(ctx, path) })
	if file.Exists() && string(file.Contents) != ours {
		return invalid("others use this semaphore with %.20s permits, not %d; use the same number", file.Contents, s.permits)
	}
	return ignore(err, ErrNotFound)
}

// takeFree takes a permit that the cell names, if it can do that.
func (s Semaphore) takeFree(ctx context.Context, p *Permit, settings lockSettings) (*Lock, error) {
	for p.directory != nil {
		find := &pb.ReadOnHandle{Handle: p.directory.ID, Verb: &pb.ReadOnHandle_Permit{Permit: &pb.FindPermit{}}}
		outcome, err := p.directory.Do(ctx, find)
		if session.Code(err) == pb.Failure_INVALID_ARGUMENT {
			break
		}
		if err == nil && outcome.GetPermit().Number != nil {
			var lock *Lock
			lock, err = s.client.lock(ctx, s.permitPath(int(outcome.GetPermit().GetNumber())), lockSettings{delay: settings.delay})
			if err == nil {
				p.include(lock.handle)
				if err = lock.Revalidate(ctx); err != nil {
					lock.handle.Discard()
				}
				return lock, err
			}
			if session.Code(err) == pb.Failure_LOCK_HELD { // Somebody else has got that one.
				continue
			}
		}
		// Without an error, the remaining permit is in its lock-delay, whose end has no event.
		if !settings.wait || err != nil && !session.Transient(err) {
			return nil, cmp.Or(err, s.inUse())
		}
		if !session.Sleep(ctx, recheckPermits) {
			return nil, session.GaveUp(ctx, cmp.Or(err, s.inUse()))
		}
	}
	return s.takeAny(ctx, p, settings)
}

// takeAny takes a permit without the help of the cell, by joining the queue of each.
func (s Semaphore) takeAny(ctx context.Context, p *Permit, settings lockSettings) (lock *Lock, err error) {
	count, first := min(s.permits, maxQueues), rand.N(s.permits) // Clients should not all try the same one first.
	paths, handles, errs := make([]string, count), make([]*session.Handle, count), make([]error, count)
	var opening sync.WaitGroup
	for i := range count {
		paths[i] = s.permitPath((first + i) % s.permits)
		opening.Go(func() {
			if handles[i], errs[i] = s.client.openForLocking(ctx, paths[i], settings); errs[i] == nil {
				p.include(handles[i])
			}
		})
	}
	opening.Wait()
	if err = cmp.Or(errs...); err == nil {
		lock, err = s.firstGranted(ctx, paths, handles, settings.wait)
	}
	if err != nil {
		discard(handles)
		return nil, err
	}
	// Other permits may have been granted too. They must be free again before the caller tells anybody of this one.
	closeAll(ctx, slices.DeleteFunc(handles, func(h *session.Handle) bool { return h == lock.handle }))
	return lock, nil
}

func (s Semaphore) firstGranted(ctx context.Context, paths []string, permits []*session.Handle, wait bool) (*Lock, error) {
	for i, handle := range permits {
		lock, err := s.client.acquire(ctx, handle, paths[i], lockSettings{})
		if wait && session.Transient(err) {
			break
		}
		if session.Code(err) != pb.Failure_LOCK_HELD {
			return lock, err
		}
	}
	if !wait {
		return nil, s.inUse()
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		lock *Lock
		err  error
	}
	results := make(chan result, len(permits))
	for i, handle := range permits {
		go func() {
			lock, err := s.client.acquire(ctx, handle, paths[i], lockSettings{wait: true})
			results <- result{lock, err}
		}()
	}
	winner := <-results
	return winner.lock, winner.err
}

// discard skips handles that are nil.
func discard(handles []*session.Handle) {
	for _, handle := range handles {
		if handle != nil {
			handle.Discard()
		}
	}
}

// closeAll is like discard, but waits for the cell. A failure does no harm, because the client keeps trying.
func closeAll(ctx context.Context, handles []*session.Handle) {
	discard(handles)
	for _, handle := range handles {
		if handle != nil && handle.Close(ctx) != nil {
			return
		}
	}
}

// Permit is one permit of a [Semaphore]. Do the limited work in [Permit.Do], and always call [Permit.Release].
// It is also lost if its shared lock of the semaphore's directory is taken away.
type Permit struct {
	lock              *Lock
	directory, number *session.Handle // They are nil if an ACL denies them.
}

// include lets a handle be lost with the lock of the directory.
func (p *Permit) include(handle *session.Handle) {
	if p.directory != nil {
		handle.DependOn(p.directory)
	}
}

// Do runs work for as long as ctx lasts and the permit can be trusted. See [Lock.Do].
func (p *Permit) Do(ctx context.Context, work func(context.Context) error) error {
	for _, handle := range []*session.Handle{p.directory, p.number} { // The work relies on them too.
		if handle != nil {
			defer handle.BeginWork()()
		}
	}
	return p.lock.Do(ctx, work)
}

// Context is cancelled as soon as the permit cannot be trusted. See [Lock.Context].
func (p *Permit) Context() context.Context { return p.lock.Context() }

// Revalidate waits until jeopardy is over. See [Lock.Revalidate].
func (p *Permit) Revalidate(ctx context.Context) error { return p.lock.Revalidate(ctx) }

// Sequencer returns the fencing token of this permit.
func (p *Permit) Sequencer() Sequencer { return p.lock.sequencer }

// Release gives the permit back. See [Lock.Unlock].
func (p *Permit) Release(ctx context.Context) error {
	ctx, cancel, _ := p.lock.distrust(ctx)
	defer cancel()
	closeAll(ctx, []*session.Handle{p.lock.handle, p.directory, p.number})
	return p.lock.Unlock(ctx)
}
