// Package cells sends each call and watch to the cell that owns its path, as "Several cells" in docs/protocol.md
// specifies. It reads maps and opens sessions when it first needs them, and never waits for one cell on behalf of another.
package cells

import (
	"context"
	"errors"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"bramah.example/bramah/internal/pb"
	"bramah.example/bramah/internal/session"
)

// checkEvery is how often the client looks whether another cell has moved.
const checkEvery = 2 * time.Second

// Router has a client's sessions, and its copies of the cells' maps.
type Router struct {
	local     *link
	config    session.Config
	configure func(addresses []string) (session.Config, error)
	ctx       context.Context // It ends, under mu, when the Router is closed.
	stop      context.CancelFunc
	tasks     sync.WaitGroup
	maps      atomic.Pointer[atlas] // It is replaced under mu.

	mu       sync.Mutex
	links    map[entry]*link
	closeErr error
}

// atlas has the maps by the names of their cells. It is immutable.
type atlas map[string]cellMap

// link is the session in one cell.
type link struct {
	entry
	opened chan struct{} // It is closed when keeper and err are set.
	keeper *session.Keeper
	err    error

	reading  chan struct{} // It is full during a read of the map, and guards lastRead.
	reads    atomic.Uint64 // How many have begun.
	lastRead uint64        // The number of the last successful one.
	checking atomic.Bool   // A read is under way in the background.
}

func newLink(cell entry) *link {
	return &link{entry: cell, opened: make(chan struct{}), reading: make(chan struct{}, 1)}
}

// New takes over the session in the local cell. configure returns the settings for another cell.
func New(local *session.Keeper, config session.Config, configure func([]string) (session.Config, error)) *Router {
	r := &Router{local: newLink(entry{name: local.Status().Cell}), config: config, configure: configure, links: map[entry]*link{}}
	r.local.keeper = local
	r.ctx, r.stop = context.WithCancel(context.Background())
	r.maps.Store(&atlas{})
	return r
}

// Close ends all sessions at the same time.
func (r *Router) Close() error {
	r.mu.Lock()
	r.stop()
	r.mu.Unlock()
	err := r.local.keeper.Close()
	r.tasks.Wait()
	return errors.Join(err, r.closeErr)
}

// BeginClose calls [session.Keeper.BeginClose] for each session that is open.
func (r *Router) BeginClose() {
	r.local.keeper.BeginClose()
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, l := range r.links {
		select {
		case <-l.opened:
			if l.err == nil {
				l.keeper.BeginClose()
			}
		default:
		}
	}
}

func (r *Router) hasOthers() bool { return len((*r.maps.Load())[r.local.name].cells) > 0 }

// find looks up a cell in the local map, and then in the others by their names.
func (a atlas) find(local, name string) (found entry, ok bool) {
	if name == local {
		return entry{name: local, history: a[local].history}, true
	}
	if found, ok = a[local].cells[name]; ok {
		return found, true
	}
	var source string
	for _, m := range a {
		if cell, listed := m.cells[name]; listed && (!ok || m.name < source) {
			found, ok, source = cell, true, m.name
		}
	}
	return found, ok
}

// link waits for the session in a cell. It opens in the background, so that calls with short deadlines get one too.
func (r *Router) link(ctx context.Context, cell entry) (*link, error) {
	if cell.name == r.local.name {
		return r.local, nil
	}
	for r.ctx.Err() == nil {
		r.mu.Lock()
		l := r.links[cell]
		if l == nil && r.ctx.Err() == nil {
			l = newLink(cell)
			r.links[cell] = l
			r.tasks.Go(func() { r.keep(l) })
		}
		r.mu.Unlock()
		if l == nil {
			break
		}
		select {
		case <-l.opened:
		case <-ctx.Done():
		}
		select { // An open session comes first, so that a late caller is not told that the cell is down.
		case <-l.opened:
			if !errors.Is(l.err, context.DeadlineExceeded) && r.ctx.Err() == nil {
				return l, l.err
			}
		default:
			return nil, interrupted(ctx, "no session in the cell "+cell.name+"; check that it runs at "+cell.addresses)
		}
	}
	return nil, session.ErrClosed
}

// keep runs for the whole life of a session in another cell.
func (r *Router) keep(l *link) {
	if l.err = r.ofCell(l.name, r.open(l)); l.err == nil {
		close(l.opened)
		r.monitor(l)
	}
	r.mu.Lock()
	delete(r.links, l.entry)
	r.mu.Unlock()
	if l.err != nil {
		close(l.opened)
	}
	if l.keeper == nil {
		return
	}
	if err := l.keeper.Close(); err != nil && r.ctx.Err() != nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.closeErr = errors.Join(r.closeErr, r.ofCell(l.name, err))
	}
}

func (r *Router) open(l *link) error {
	config, err := r.configure(strings.Split(l.addresses, ","))
	if err != nil {
		return err
	}
	config.Cell, config.Logger = l.name, config.Logger.With("cell", l.name)
	if l.keeper, err = session.Connect(r.ctx, config); err != nil {
		return err
	}
	return r.readMap(r.ctx, l)
}

// monitor returns when the session is no longer needed. One whose line has changed stays for its locks and calls.
func (r *Router) monitor(l *link) {
	for wasReplaced := false; session.Sleep(r.ctx, checkEvery); {
		known := *r.maps.Load()
		current, _ := known.find(r.local.name, l.name)
		switch {
		case current != l.entry:
			if moved, err := r.configure(strings.Split(current.addresses, ",")); err == nil && current.history == l.history {
				l.keeper.AddAddresses(moved.Addresses)
			}
			l.keeper.EndWatches(refusal("the list of cells has changed"))
			if wasReplaced && l.keeper.Idle() {
				return
			}
		case l.keeper.Status().Replica == "":
			r.checkMaps()
		}
		wasReplaced = current != l.entry
	}
}

// readMap gets a map that is no older than this call. Callers that wait together share one read.
func (r *Router) readMap(ctx context.Context, l *link) error {
	asked := l.reads.Load()
	select {
	case l.reading <- struct{}{}:
		defer func() { <-l.reading }()
	case <-ctx.Done():
		return interrupted(ctx, "the cell did not send its map")
	}
	if l.lastRead > asked {
		return nil
	}
	number := l.reads.Add(1)
	outcome, err := l.keeper.Do(ctx, &pb.GetContents{Path: mapPath})
	if session.Code(err) == pb.Failure_INVALID_ARGUMENT {
		return session.Errorf(pb.Failure_INVALID_ARGUMENT, "the cell %s is too old to work with other cells", l.name)
	} else if err != nil {
		return err
	}
	m, err := parseMap(string(outcome.GetContents().GetContents()))
	if err != nil {
		return err
	}
	if l != r.local && (m.name != l.name || m.history != l.history) {
		return session.Errorf(pb.Failure_UNAVAILABLE, "the cell at %s was restored or replaced since it was added; "+
			"make sure that the old one has stopped, and repeat \"bramah cell add %s\"", l.addresses, l.name)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	known := maps.Clone(*r.maps.Load())
	known[l.name], l.lastRead = m, number
	r.maps.Store(&known)
	return nil
}

// checkMaps reads the maps in the background. A cell that has moved or lost its mount may not be there to refuse.
func (r *Router) checkMaps() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.checkMap(r.local)
	for _, l := range r.links {
		select {
		case <-l.opened:
			r.checkMap(l)
		default:
		}
	}
}

func (r *Router) checkMap(l *link) {
	if r.ctx.Err() == nil && !l.checking.Swap(true) {
		r.tasks.Go(func() {
			defer l.checking.Store(false)
			_ = r.readMap(r.ctx, l) // The next failure tries again.
			session.Sleep(r.ctx, maxPause)
		})
	}
}
