package cells

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"

	"bramah.example/bramah/internal/pb"
	"bramah.example/bramah/internal/session"
)

// Watch is like [session.Watch], and has a part in each cell that stores some of its nodes.
// The parts buffer the events, so it needs a goroutine only while it moves to other cells.
type Watch struct {
	// Start is the revision, in the cell that owns the path, after which the watch reports events.
	Start uint64

	router *Router
	spec   *pb.Watch
	buffer int
	ready  chan struct{}
	ctx    context.Context // It ends when the watch or the client is closed.
	cancel context.CancelFunc

	mu    sync.Mutex
	parts []*session.Watch
	moves bool // Until new parts have started, those that still work go on.
	gap   bool // A gap precedes the events of the parts.
	err   error
}

// Watch starts a watch on a valid path, and returns once all its cells have confirmed it. The caller must close it.
func (r *Router) Watch(ctx context.Context, spec *pb.Watch, buffer int) (*Watch, error) {
	w := &Watch{router: r, spec: spec, buffer: buffer, ready: make(chan struct{}, 1)}
	parts, err := w.startParts(ctx, spec.AfterRevision)
	if err != nil {
		return nil, err
	}
	w.ctx, w.cancel = context.WithCancel(r.ctx)
	w.Start = parts[0].Start
	w.adopt(parts, spec.AfterRevision != nil && len(parts) > 1)
	return w, nil
}

func (w *Watch) startParts(ctx context.Context, after *uint64) (parts []*session.Watch, err error) {
	err = w.router.route(ctx, func(ctx context.Context, a *attempt) error {
		p, err := a.locate(w.spec.Path)
		targets := []target{p.target}
		if err == nil && w.spec.Subtree {
			targets, err = a.parts(p)
		}
		if err != nil {
			return err
		}
		parts = make([]*session.Watch, len(targets))
		err = together(ctx, targets, func(ctx context.Context, i int, t target) error {
			spec := &pb.Watch{Path: t.sent, Subtree: w.spec.Subtree, Kinds: w.spec.Kinds}
			if len(targets) == 1 { // A revision belongs to one cell.
				spec.AfterRevision = after
			}
			return w.router.in(ctx, t.cell, func(k *session.Keeper) (err error) {
				parts[i], err = k.Watch(ctx, spec, w.buffer)
				return err
			})
		})
		if err != nil {
			closeAll(parts)
		}
		return err
	})
	return parts, err
}

func closeAll(parts []*session.Watch) {
	for _, part := range parts {
		if part != nil {
			part.Close()
		}
	}
}

func (w *Watch) adopt(parts []*session.Watch, gap bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.err != nil {
		closeAll(parts)
		return
	}
	closeAll(w.parts)
	w.parts, w.gap, w.moves = parts, gap, false
	for _, part := range parts {
		part.SignalOn(w.ready)
	}
}

// move starts the parts again after a mount has changed. Like any running watch, it outlasts an outage.
func (w *Watch) move() {
	for {
		parts, err := w.startParts(w.ctx, nil)
		switch {
		case err == nil:
			w.adopt(parts, true)
		case w.ctx.Err() != nil:
			w.Close()
		case session.Transient(err):
			w.router.config.Logger.Warn("bramah: a watch cannot reach its new cells yet", "path", w.spec.Path, "reason", err)
			session.Sleep(w.ctx, maxPause)
			continue
		default:
			w.mu.Lock()
			w.end(err)
			w.mu.Unlock()
		}
		return
	}
}

// Ready gets a signal when Take may have something to return.
func (w *Watch) Ready() <-chan struct{} { return w.ready }

// Take returns the buffered events without waiting. After the last event of an ended watch, it returns the reason.
func (w *Watch) Take() (events []*pb.Event, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	before := len(w.parts)
	w.parts = slices.DeleteFunc(w.parts, func(part *session.Watch) bool {
		if w.gap {
			events, w.gap = []*pb.Event{session.NewGap(part.Start, session.GapMountChanged)}, false
		}
		taken, ended := part.Take()
		events = append(events, taken...)
		if Refused(ended) {
			part.Close()
			return true
		}
		err = cmp.Or(err, ended)
		return false
	})
	if len(w.parts) < before && !w.moves {
		w.moves = true
		go w.move()
	}
	if err != nil || w.err != nil {
		w.end(err)
	}
	if len(events) == 0 {
		return nil, w.err
	}
	if prefix := w.router.prefix(w.spec.Path); prefix != "" {
		for i, event := range events {
			if event.Kind != session.Gap {
				events[i] = proto.CloneOf(event) // Other watches share it.
				events[i].Path = join(prefix, event.Path)
			}
		}
	}
	return events, nil
}

// Next is like Take, but waits for at least one event.
func (w *Watch) Next(ctx context.Context) ([]*pb.Event, error) {
	return session.Next(ctx, w.ready, w.Take)
}

// Close ends the watch.
func (w *Watch) Close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.end(session.ErrClosed)
}

func (w *Watch) end(reason error) {
	w.cancel()
	closeAll(w.parts)
	w.parts, w.err = nil, cmp.Or(w.err, reason)
	select {
	case w.ready <- struct{}{}:
	default:
	}
}
