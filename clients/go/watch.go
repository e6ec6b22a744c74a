package bramah

import (
	"context"
	"iter"
	"slices"
	"time"

	"bramah.example/bramah/internal/cells"
	"bramah.example/bramah/internal/pb"
	"bramah.example/bramah/internal/session"
)

// EventKind says what happened. The values are the words that "bramah watch" prints.
type EventKind string

// The kinds of events. A write that creates a node causes only EventCreated.
// Lock events are reported only if [WithKinds] names them.
const (
	// EventGap means that events up to its revision may be missing, because the watch fell too far behind,
	// or a mount changed. Read the data again. Events are complete from there on.
	EventGap EventKind = "gap"

	EventCreated        EventKind = "created"
	EventWritten        EventKind = "written"
	EventCounterChanged EventKind = "counts"
	EventDeleted        EventKind = "deleted"
	EventACLChanged     EventKind = "acl-changed"
	EventLockAcquired   EventKind = "acquired"
	EventLockWanted     EventKind = "wanted"
	EventLockReleased   EventKind = "released"
	EventLockLost       EventKind = "lost"
)

var eventKinds = []EventKind{
	session.Gap:                EventGap,
	pb.Event_CREATED:           EventCreated,
	pb.Event_CONTENTS_MODIFIED: EventWritten,
	pb.Event_COUNTER_CHANGED:   EventCounterChanged,
	pb.Event_DELETED:           EventDeleted,
	pb.Event_ACL_CHANGED:       EventACLChanged,
	pb.Event_LOCK_ACQUIRED:     EventLockAcquired,
	pb.Event_LOCK_WANTED:       EventLockWanted,
	pb.Event_LOCK_RELEASED:     EventLockReleased,
	pb.Event_LOCK_LOST:         EventLockLost,
}

// Event is a change of a node. A read after the event sees this change or a later one.
type Event struct {
	Kind       EventKind
	Path       string // Empty with EventGap.
	Revision   uint64 // All events of one transaction have the same revision.
	Generation uint64 // Of the contents, the ACL names or the lock, depending on the kind.
	Value      int64  // With EventCounterChanged: the new value.
	NodeKind   Kind   // With EventCreated.
	Session    uint64 // With lock events: the holder or waiter.
	Shared     bool   // With lock events.
}

// WatchOption selects the events of a watch.
type WatchOption struct{ apply func(*pb.Watch) }

// Subtree includes all nodes below the path.
func Subtree() WatchOption { return WatchOption{func(w *pb.Watch) { w.Subtree = true }} }

// AfterRevision starts with the events after a past revision. If the cell no longer has them, a gap comes first.
func AfterRevision(revision uint64) WatchOption {
	return WatchOption{func(w *pb.Watch) { w.AfterRevision = &revision }}
}

// WithKinds reports only these kinds of events, and gaps.
func WithKinds(kinds ...EventKind) WatchOption {
	return WatchOption{func(w *pb.Watch) {
		for _, kind := range kinds {
			if number := pb.Event_Kind(slices.Index(eventKinds, kind)); kind != EventGap && !slices.Contains(w.Kinds, number) {
				w.Kinds = append(w.Kinds, number)
			}
		}
	}}
}

// Watch is a running watch. It buffers 16,384 events, and reports a gap if the application falls further behind.
type Watch struct {
	ctx    context.Context
	cancel context.CancelFunc
	path   string
	source *cells.Watch
	taken  []*pb.Event
}

// Watch starts to watch a node, which need not exist. It returns once the watch is in place, so every change after a
// subsequent read is reported. Events come in order and exactly once, across lost connections and expired sessions.
//
// Revisions and the order of events are per cell. A watch that spans cells answers [AfterRevision] with a gap.
//
// The watch runs until the context ends or Close is called.
func (c *Client) Watch(ctx context.Context, path string, options ...WatchOption) (*Watch, error) {
	source, err := c.startWatch(ctx, path, options...)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	context.AfterFunc(ctx, source.Close)
	return &Watch{ctx: ctx, cancel: cancel, path: path, source: source}, nil
}

func (c *Client) startWatch(ctx context.Context, path string, options ...WatchOption) (*cells.Watch, error) {
	spec := &pb.Watch{Path: path}
	for _, option := range options {
		if option.apply != nil {
			option.apply(spec)
		}
	}
	if slices.Contains(spec.Kinds, -1) {
		return nil, wrap("watch", path, invalid("unknown event kind; use the Event constants"))
	}
	if err := checkPath(c.canonical(path)); err != nil {
		return nil, wrap("watch", path, err)
	}
	source, err := c.router.Watch(ctx, spec)
	return source, wrap("watch", path, err)
}

// Revision returns the revision after which the watch started.
func (w *Watch) Revision() uint64 { return w.source.Start }

// Events yields the events. Use it in one loop at a time. After a break, another loop continues with the next event.
func (w *Watch) Events() iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		for {
			var err error
			if len(w.taken) == 0 {
				w.taken, err = w.source.Next(w.ctx)
			}
			if w.ctx.Err() != nil {
				return
			}
			if err != nil {
				yield(Event{}, wrap("watch", w.path, err))
				return
			}
			e := w.taken[0]
			w.taken = w.taken[1:]
			if !yield(Event{eventKinds[e.Kind], e.Path, e.Revision, e.Generation, e.Value, kindOf(e.Node), e.Session, e.Shared}, nil) {
				return
			}
		}
	}
}

// Close ends the watch and any loop over its events. It may be called from any goroutine.
func (w *Watch) Close() { w.cancel() }

// WatchFile yields the current version of a file, and then the latest version after each change. It may skip a version
// that is replaced quickly. While the file is missing, it yields the zero File; see [File.Exists].
func (c *Client) WatchFile(ctx context.Context, path string) iter.Seq2[File, error] {
	read := func(File, []*pb.Event) (File, error) {
		file, err := c.Get(ctx, path)
		return file, ignore(err, ErrNotFound)
	}
	return follow(ctx, c, path, WatchOption{}, read, func(a, b File) bool {
		return a.Instance == b.Instance && a.Generation == b.Generation && a.Checksum == b.Checksum
	})
}

// follow yields a value that is derived from watched nodes, whenever it differs from the previous one.
// read gets the previous value and the events since then. It starts with the zero value and a gap.
func follow[T any](ctx context.Context, c *Client, path string, option WatchOption,
	read func(T, []*pb.Event) (T, error), equal func(a, b T) bool,
) iter.Seq2[T, error] {
	var zero T
	run := func(yield func(T, error) bool) error {
		source, err := c.startWatch(ctx, path, option)
		if err != nil {
			return err
		}
		defer source.Close()
		value, err := read(zero, []*pb.Event{{Kind: session.Gap}})
		for changed := true; err == nil; {
			if changed && !yield(value, nil) {
				return nil
			}
			var events []*pb.Event
			if events, err = source.Next(ctx); err == nil {
				previous := value
				value, err = outlastOutage(ctx, c, func() (T, error) { return read(previous, events) })
				changed = !equal(previous, value)
			}
		}
		return err
	}
	return func(yield func(T, error) bool) {
		if err := run(yield); err != nil && ctx.Err() == nil {
			yield(zero, wrap("watch", path, err))
		}
	}
}

// outlastOutage repeats a read while it fails for a transient reason.
func outlastOutage[T any](ctx context.Context, c *Client, read func() (T, error)) (T, error) {
	for failures := 0; ; failures++ {
		value, err := read()
		if !session.Transient(err) || !session.Sleep(ctx, backgroundPause(failures)) {
			return value, err
		}
		c.logger.WarnContext(ctx, "bramah: a watched value may be out of date", "reason", err)
	}
}

func backgroundPause(failures int) time.Duration {
	return session.Backoff(failures, 50*time.Millisecond, 2*time.Second)
}
