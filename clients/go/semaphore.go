package bramah

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"

	"bramah.example/bramah/internal/cells"
	"bramah.example/bramah/internal/pb"
	"bramah.example/bramah/internal/session"
)

// A waiter has a handle on each permit.
const maxPermits = 64

// Semaphore limits how many clients, in any language, do something at the same time. Each permit is the lock of a file
// in its directory. A free permit goes to the client that has waited longest.
type Semaphore struct {
	client  *Client
	path    string
	permits int
}

// Semaphore returns the semaphore in the directory at path, without contacting the cell. It has 1 to 64 permits, and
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

// semaphoreNodes are the open nodes of one acquisition. The first two are nil if an ACL denies them.
type semaphoreNodes struct {
	directory, number *session.Handle
	permits           []*session.Handle
}

func (s Semaphore) acquire(ctx context.Context, settings lockSettings) (*Permit, error) {
	if s.permits < 1 || s.permits > maxPermits {
		return nil, invalid("a semaphore can have 1 to %d permits, not %d", maxPermits, s.permits)
	}
	if settings != (lockSettings{wait: settings.wait, delay: settings.delay}) {
		return nil, invalid("the only valid option is WithLockDelay")
	}
	nodes, err := s.open(ctx, settings)
	if err == nil {
		err = s.join(ctx, nodes, settings.wait)
	}
	var lock *Lock
	if err == nil {
		lock, err = s.takePermit(ctx, nodes.permits, settings.wait)
	}
	if err != nil {
		discard(append(nodes.permits, nodes.directory, nodes.number))
		if cells.Refused(err) { // The directory was mounted just after it was opened.
			return s.acquire(ctx, settings)
		}
		return nil, err
	}
	// Other permits may have been granted too. They must be free again before the caller tells anybody of this one.
	closeAll(ctx, slices.DeleteFunc(nodes.permits, func(h *session.Handle) bool { return h == lock.handle }))
	return &Permit{lock, nodes.directory, nodes.number}, nil
}

func (s Semaphore) permitPath(index int) string { return s.path + "/" + strconv.Itoa(index) }

// open returns the handles that it has opened even if it fails.
func (s Semaphore) open(ctx context.Context, settings lockSettings) (nodes semaphoreNodes, err error) {
	directory := &pb.OpenNode{
		Path: s.path, Mode: &pb.Mode{Write: true}, Create: &pb.Creation{Kind: pb.Kind_KIND_DIRECTORY, Parents: true},
	}
	if s.permits == 1 { // Otherwise a failed holder would block the other permits too.
		directory.LockDelayMs = uint32(settings.delay.Milliseconds())
	}
	number := &pb.OpenNode{Path: s.path + "/permits", Mode: &pb.Mode{Read: true}, Create: &pb.Creation{
		Kind: pb.Kind_KIND_FILE, Ephemeral: true, Parents: true, Contents: []byte(strconv.Itoa(s.permits)),
	}}
	var opening sync.WaitGroup
	var directoryErr, numberErr error
	errs := make([]error, s.permits)
	nodes.permits = make([]*session.Handle, s.permits)
	opening.Go(func() { nodes.directory, directoryErr = s.client.open(ctx, settings.wait, directory) })
	opening.Go(func() { nodes.number, numberErr = s.client.open(ctx, settings.wait, number) })
	for i := range s.permits {
		opening.Go(func() { nodes.permits[i], errs[i] = s.client.openForLocking(ctx, s.permitPath(i), settings) })
	}
	opening.Wait()
	for _, err := range []error{directoryErr, numberErr} {
		if err != nil && session.Code(err) != pb.Failure_PERMISSION_DENIED {
			return nodes, err
		}
	}
	return nodes, cmp.Or(errs...)
}

// join checks the number of permits, and shares the lock of the directory with the other users.
func (s Semaphore) join(ctx context.Context, nodes semaphoreNodes, wait bool) (err error) {
	if h := nodes.number; h != nil && !h.Created {
		// The file exists while it is open. If the session has expired meanwhile, the next step reports that.
		file, err := outlastOutage(ctx, s.client, s.path, func() (File, error) { return s.client.Get(ctx, s.path+"/permits") })
		if ignore(err, ErrNotFound) != nil {
			return err
		}
		if file.Exists() && string(file.Contents) != strconv.Itoa(s.permits) {
			return invalid("others use this semaphore with %.20s permits, not %d; use the same number", file.Contents, s.permits)
		}
	}
	if nodes.directory != nil {
		for _, handle := range append(nodes.permits, nodes.number) {
			if handle != nil {
				handle.DependOn(nodes.directory)
			}
		}
		_, err = nodes.directory.Acquire(ctx, true, wait)
	}
	return err
}

func (s Semaphore) takePermit(ctx context.Context, permits []*session.Handle, wait bool) (*Lock, error) {
	first := rand.N(s.permits) // Clients should not all try the same one first.
	for offset := range s.permits {
		i := (first + offset) % s.permits
		lock, err := s.client.acquire(ctx, permits[i], s.permitPath(i), lockSettings{})
		if wait && session.Transient(err) {
			break
		}
		if session.Code(err) != pb.Failure_LOCK_HELD {
			return lock, err
		}
	}
	if !wait {
		return nil, session.Errorf(pb.Failure_LOCK_HELD, "all %d permits are in use", s.permits)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		lock *Lock
		err  error
	}
	results := make(chan result, s.permits)
	for i, handle := range permits {
		go func() {
			lock, err := s.client.acquire(ctx, handle, s.permitPath(i), lockSettings{wait: true})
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
