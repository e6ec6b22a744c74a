package bramah

import (
	"context"
	"iter"
	"slices"
	"sync"
	"sync/atomic"

	"bramah.example/bramah/internal/cells"
	"bramah.example/bramah/internal/pb"
	"bramah.example/bramah/internal/session"
)

// EventKind says what happened. The values are the words that "bramah watch" prints.
type EventKind string

// The kinds of events. A write that creates a node causes only EventCreated.
// Lock events are reported only if [WithKinds] names them.
const (
	// EventGap means that events up to its revision may be missing, for the event's [GapReason].
	// Read the data again. Events are complete from there on.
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

// GapReason says why events may be missing.
type GapReason string

// The reasons for a gap. After GapNewHistory and GapWentBack, earlier revisions cannot be compared with later ones.
const (
	// GapTooOld means that the watch fell so far behind that the cell no longer has its events.
	GapTooOld GapReason = "too_old"
	// GapNewHistory means that the cell was founded again, restored or recovered.
	GapNewHistory GapReason = "new_history"
	// GapWentBack means that the cell has lost the watch's revision, as after a rollback of its disks. It may have
	// reached that number again.
	GapWentBack GapReason = "went_back"
	// GapMountChanged means that a mount changed, or that a watch over several cells cannot start in the past.
	GapMountChanged GapReason = "mount_changed"
)

var gapReasons = []GapReason{
	session.GapTooOld:       GapTooOld,
	session.GapNewHistory:   GapNewHistory,
	session.GapWentBack:     GapWentBack,
	session.GapMountChanged: GapMountChanged,
}

// Event is a change of a node. A read after the event sees this change or a later one.
type Event struct {
	Kind       EventKind
	Path       string    // Empty with EventGap.
	Revision   uint64    // All events of one transaction have the same revision.
	Generation uint64    // Of the contents, the ACL names or the lock, depending on the kind.
	Value      int64     // With EventCounterChanged: the new value.
	NodeKind   Kind      // With EventCreated.
	Session    uint64    // With lock events: the holder or waiter.
	Shared     bool      // With lock events.
	Reason     GapReason // With EventGap.
}

func eventOf(e *pb.Event) Event {
	if e.Kind == session.Gap {
		return Event{Kind: EventGap, Revision: e.Revision, Reason: gapReasons[e.Value]}
	}
	return Event{eventKinds[e.Kind], e.Path, e.Revision, e.Generation, e.Value, kindOf(e.Node), e.Session, e.Shared, ""}
}

type watchSettings struct {
	*pb.Watch
	buffer int
}

// WatchOption selects the events of a watch.
type WatchOption struct{ apply func(*watchSettings) }

// Subtree includes all nodes below the path.
func Subtree() WatchOption { return WatchOption{func(w *watchSettings) { w.Subtree = true }} }

// AfterRevision starts with the events after a past revision. If the cell no longer has them, a gap comes first.
func AfterRevision(revision uint64) WatchOption {
	return WatchOption{func(w *watchSettings) { w.AfterRevision = &revision }}
}

// WithKinds reports only these kinds of events, and gaps.
func WithKinds(kinds ...EventKind) WatchOption {
	return WatchOption{func(w *watchSettings) {
		for _, kind := range kinds {
			if number := pb.Event_Kind(slices.Index(eventKinds, kind)); kind != EventGap && !slices.Contains(w.Kinds, number) {
				w.Kinds = append(w.Kinds, number)
			}
		}
	}}
}

// WithBuffer sets how many events the client fetches ahead of the application. The default is 16,384. A larger buffer
// lets the application fall further behind, and a small one makes catching up slower.
func WithBuffer(events int) WatchOption {
	return WatchOption{func(w *watchSettings) { w.buffer = events }}
}

// Watch is a running watch. While its buffer is full, further events wait in the cell. It reports a gap only if the
// cell no longer has them. Take the events with Events, Next or Channel, from one goroutine at a time.
type Watch struct {
	ctx    context.Context
	cancel context.CancelFunc
	path   string
	source *cells.Watch
	taken  []*pb.Event

	forward sync.Once
	channel chan Event
	failure atomic.Pointer[error]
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
	spec := &watchSettings{Watch: &pb.Watch{Path: path}}
	for _, option := range options {
		if option.apply != nil {
			option.apply(spec)
		}
	}
	if slices.Contains(spec.Kinds, -1) {
		return nil, wrap("watch", path, invalid("unknown event kind; use the Event constants"))
	}
	if spec.buffer < 0 {
		return nil, wrap("watch", path, invalid("the buffer must not be negative"))
	}
	if err := checkPath(c.canonical(path)); err != nil {
		return nil, wrap("watch", path, err)
	}
	source, err := c.router.Watch(ctx, spec.Watch, spec.buffer)
	return source, wrap("watch", path, err)
}

// Revision returns the revision after which the watch started.
func (w *Watch) Revision() uint64 { return w.source.Start }

// Next waits for the next event. If ctx ends first, it returns that error, and the watch continues. Once the watch has
// ended, it returns the reason, which matches [ErrClosed] after Close or the end of the watch's own context.
func (w *Watch) Next(ctx context.Context) (Event, error) {
	var err error
	if len(w.taken) == 0 {
		w.taken, err = w.source.Next(ctx)
	}
	switch {
	case w.ctx.Err() != nil:
		err = ErrClosed
	case err == nil:
		event := eventOf(w.taken[0])
		w.taken = w.taken[1:]
		return event, nil
	case err != ctx.Err():
		w.failure.Store(&err)
	}
	return Event{}, wrap("watch", w.path, err)
}

// Events yields the events. After a break, another loop continues with the next event.
func (w *Watch) Events() iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		for {
			event, err := w.Next(w.ctx)
			if err != nil && w.ctx.Err() != nil || !yield(event, err) || err != nil {
				return
			}
		}
	}
}

// Channel returns the events for use in a select. The channel is closed when the watch ends; check [Watch.Err] then.
// Once you have called it, do not use Next or Events.
func (w *Watch) Channel() <-chan Event {
	w.forward.Do(func() {
		w.channel = make(chan Event)
		go func() {
			defer close(w.channel)
			for event, err := range w.Events() {
				if err != nil {
					return
				}
				select {
				case w.channel <- event:
				case <-w.ctx.Done():
				}
			}
		}()
	})
	return w.channel
}

// Err returns the failure that has ended the events. It is nil if Close or the watch's context ended them.
func (w *Watch) Err() error {
	if failure := w.failure.Load(); failure != nil {
		return wrap("watch", w.path, *failure)
	}
	return nil
}

// Close ends the watch and any loop over its events. It may be called from any goroutine.
func (w *Watch) Close() { w.cancel() }

// WatchFile yields the current version of a file, and then the latest version after each change. It may skip a version
// that is replaced quickly. While the file is missing, it yields the zero File; see [File.Exists].
//
// After the first version, a refused token or a withdrawn right counts as an outage, and is logged.
func (c *Client) WatchFile(ctx context.Context, path string) iter.Seq2[File, error] {
	return c.watchFile(ctx, path, func(error) {})
}

func (c *Client) watchFile(ctx context.Context, path string, refused func(error)) iter.Seq2[File, error] {
	read := func(File, []*pb.Event) (File, error) {
		file, err := c.Get(ctx, path)
		return file, ignore(err, ErrNotFound)
	}
	equal := func(a, b File) bool {
		return a.Instance == b.Instance && a.Generation == b.Generation && a.Checksum == b.Checksum
	}
	return keepFollowing(ctx, c, path, WatchOption{}, read, equal, refused)
}

// keepFollowing is like follow, but starts again if the cell refuses a client that it has served. It passes each such
// refusal to refused, and nil once the value is current again.
func keepFollowing[T any](ctx context.Context, c *Client, path string, option WatchOption,
	read func(T, []*pb.Event) (T, error), equal func(a, b T) bool, refused func(error),
) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		var previous *T
		for failures := 0; ; failures++ {
			var refusal error
			for value, err := range follow(ctx, c, path, option, read, equal) {
				if previous != nil && isAccessGap(err) {
					refusal = err
					break
				}
				// After a gap, only the first value can be one that the caller has already.
				isKnown := err == nil && failures > 0 && equal(*previous, value)
				previous, failures = &value, 0
				if !isKnown && !yield(value, err) {
					return
				}
				refused(nil)
			}
			if refusal == nil {
				return
			}
			refused(refusal)
			c.logger.WarnContext(ctx, "bramah: the last value stays in use", "path", path, "reason", refusal)
			if !session.Sleep(ctx, backgroundPause(failures)) {
				return
			}
		}
	}
}

// follow yields a value that is derived from watched nodes, whenever it differs from the previous one.
// read gets the previous value and the events since then. It starts with the zero value and a gap.
func follow[T any](ctx context.Context, c *Client, path string, option WatchOption,
	read func(T, []*pb.Event) (T, error), equal func(a, b T) bool,
) iter.Seq2[T, error] {
	var zero T
	run := func(yield func(T, error) bool) error {
		source, err := outlastOutage(ctx, c, path, func() (*cells.Watch, error) { return c.startWatch(ctx, path, option) })
		if err != nil {
			return err
		}
		defer source.Close()
		value, err := outlastOutage(ctx, c, path, func() (T, error) { return read(zero, []*pb.Event{{Kind: session.Gap}}) })
		for changed := true; err == nil; {
			if changed && !yield(value, nil) {
				return nil
			}
			var events []*pb.Event
			if events, err = source.Next(ctx); err == nil {
				previous := value
				value, err = outlastOutage(ctx, c, path, func() (T, error) { return read(previous, events) })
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
