package session

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"bramah.example/bramah/internal/pb"
)

const (
	defaultBuffer     = 16384
	watchesPerMessage = 500
	watchRetry        = 500 * time.Millisecond
)

// Gap is the kind of the event that stands for missing events up to its revision.
const Gap = pb.Event_KIND_UNSPECIFIED

// GapReason says why events are missing. Package bramah documents the values.
type GapReason int64

// The reasons. When two gaps merge, the greater one remains.
const (
	GapTooOld GapReason = iota + 1
	GapMountChanged
	GapWentBack
	GapNewHistory
)

// NewGap returns the event for a gap. It carries the reason in the field that counters use for their value.
func NewGap(revision uint64, reason GapReason) *pb.Event {
	return &pb.Event{Kind: Gap, Revision: revision, Value: int64(reason)}
}

// Watch receives events across streams and sessions.
type Watch struct {
	// Start is the revision after which the watch reports events.
	Start uint64

	keeper   *Keeper
	spec     *pb.Watch
	position position
	sent     bool // On the current stream.
	running  bool // On the current stream.
	started  bool // On any stream.
	paused   bool // The buffer is full, so the cell keeps the further events until the application has taken these.
	retryAt  time.Time

	ready  chan struct{}
	events []*pb.Event
	buffer int
	err    error
}

// position is where a watch resumes. A stream can break between two events of one revision.
type position struct {
	known    bool
	complete uint64 // All events up to this revision were delivered.
	newest   uint64 // The revision of the last delivered event.
	count    int    // How many events of that revision were delivered.
	skip     int    // How many of those the current stream will still repeat.
}

func (p *position) resume() *uint64 {
	if !p.known {
		return nil
	}
	if p.newest > p.complete {
		p.skip = p.count
		return new(p.newest - 1)
	}
	return new(p.complete)
}

// admit reports whether an event is new.
func (p *position) admit(revision uint64) bool {
	if revision <= p.complete || revision < p.newest {
		return false
	}
	if revision > p.newest {
		p.newest, p.count, p.skip = revision, 0, 0
	}
	if p.skip > 0 {
		p.skip--
		return false
	}
	p.count++
	return true
}

// Watch starts a watch on a valid path, and returns once the cell has confirmed it. The caller must close it.
// A buffer of 0 events means the default.
func (k *Keeper) Watch(ctx context.Context, spec *pb.Watch, buffer int) (*Watch, error) {
	w := &Watch{keeper: k, spec: spec, buffer: cmp.Or(buffer, defaultBuffer), ready: make(chan struct{}, 1)}
	w.position = position{known: spec.AfterRevision != nil, complete: spec.GetAfterRevision()}
	k.mu.Lock()
	k.watches.add(w)
	if k.closed {
		k.watches.end(w, ErrClosed)
	}
	k.unlockAndStep()

	ctx, cancel := k.WithTimeout(ctx)
	defer cancel()
	var refusal error
	err := k.await(ctx, w.Ready, func() bool {
		refusal = w.err
		return w.started || refusal != nil
	})
	if err = cmp.Or(refusal, err); err != nil {
		w.Close()
		return nil, err
	}
	signal(w.ready) // The wait may have consumed the signal of the first events.
	return w, nil
}

// Ready gets a signal when Take may have something to return.
func (w *Watch) Ready() <-chan struct{} { return w.ready }

// SignalOn replaces the channel of Ready, so that several watches can share one. It sends a first signal.
func (w *Watch) SignalOn(ready chan struct{}) {
	w.keeper.mu.Lock()
	defer w.keeper.mu.Unlock()
	w.ready = ready
	signal(ready)
}

// Take returns the buffered events without waiting. After the last event of an ended watch, it returns the reason.
func (w *Watch) Take() ([]*pb.Event, error) {
	w.keeper.mu.Lock()
	defer w.keeper.mu.Unlock()
	events := w.events
	w.events = nil
	if w.err != nil {
		signal(w.ready)
	} else if w.paused {
		w.paused = false
		w.keeper.watches.sendAgain(w, 0)
		signal(w.keeper.wake)
	}
	if len(events) > 0 {
		return events, nil
	}
	return nil, w.err
}

// Next is like Take, but waits for at least one event.
func (w *Watch) Next(ctx context.Context) ([]*pb.Event, error) { return Next(ctx, w.ready, w.Take) }

// Next calls take after each signal, until it returns events or an error.
func Next(ctx context.Context, ready <-chan struct{}, take func() ([]*pb.Event, error)) ([]*pb.Event, error) {
	for {
		select {
		case <-ready:
			if events, err := take(); len(events) > 0 || err != nil {
				return events, err
			}
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// Close ends the watch.
func (w *Watch) Close() {
	w.keeper.mu.Lock()
	defer w.keeper.unlockAndStep()
	w.keeper.watches.end(w, ErrClosed)
}

// EndWatches ends all current watches.
func (k *Keeper) EndWatches(reason error) {
	k.mu.Lock()
	defer k.unlockAndStep()
	for _, w := range k.watches.all {
		k.watches.end(w, reason)
	}
}

// deliver never waits for the application. A watch whose buffer is full pauses, and later resumes from its position.
func (s *watchSet) deliver(w *Watch, event *pb.Event) {
	if len(w.events) >= w.buffer {
		w.paused = true
		s.renumber(w)
	} else if w.position.admit(event.Revision) {
		w.events = append(w.events, event)
		signal(w.ready)
	}
}

// deliverGap needs no room in the buffer. Gaps beyond its end merge into one.
func (w *Watch) deliverGap(revision uint64, reason GapReason) {
	if last := len(w.events) - 1; last >= w.buffer {
		w.events, reason = w.events[:last], max(reason, GapReason(w.events[last].Value))
	}
	w.events = append(w.events, NewGap(revision, reason))
	signal(w.ready)
}

// watchSet holds the watches of a client.
type watchSet struct {
	all        map[uint64]*Watch
	lastNumber uint64
	unsent     []*Watch
	unwatches  []uint64

	timeline   uint64 // The cell reported it last.
	seen       sighting
	otherCells bool // The cell has announced that it knows others.
}

// sighting is the highest revision that the cell has reported, and the timeline in which it first did.
type sighting struct{ revision, timeline uint64 }

func (s *watchSet) see(revision uint64) {
	if revision > s.seen.revision {
		s.seen = sighting{revision, s.timeline}
	}
}

func (s *watchSet) add(w *Watch) {
	s.renumber(w)
	s.sendAgain(w, 0)
}

// renumber stops the watch at the replica, and excludes the replies for it that are under way.
func (s *watchSet) renumber(w *Watch) {
	if w.sent {
		s.unwatches = append(s.unwatches, w.spec.Number)
	}
	delete(s.all, w.spec.Number)
	s.lastNumber++
	s.all[s.lastNumber], w.spec.Number, w.sent, w.running = w, s.lastNumber, false, false
}

func (s *watchSet) end(w *Watch, reason error) {
	if w.err != nil {
		return
	}
	w.err = reason
	signal(w.ready)
	delete(s.all, w.spec.Number)
	if w.sent {
		s.unwatches = append(s.unwatches, w.spec.Number)
	} else {
		s.unsent = slices.DeleteFunc(s.unsent, func(other *Watch) bool { return other == w })
	}
}

func (s *watchSet) resumeAll() {
	s.unsent, s.unwatches = nil, nil
	for _, w := range s.all {
		s.sendAgain(w, 0)
	}
}

// checkHistory gives all watches a gap if the cell no longer has the changes that it reported.
func (k *Keeper) checkHistory(opened *pb.Opened, seen uint64) {
	previous := k.cellHistory
	k.cellHistory = opened.History
	switch session := k.session; {
	case opened.Revision == nil:
		if session.id == 0 && seen > 0 {
			k.tasks.Go(func() { k.readRevision(session, seen) })
		}
	// A cell may get its history later than its first sessions. Only a session that survives proves that it is the same.
	case opened.History != previous && (previous != 0 || session.id == 0 && k.history.count > 0):
		k.log(slog.LevelWarn, "the cell was founded again, restored or recovered", "revision", *opened.Revision)
		k.watches.rewind(*opened.Revision, GapNewHistory)
	case *opened.Revision < seen || opened.WentBack:
		k.log(slog.LevelWarn, "the cell has lost a revision that this client saw", "lost", seen, "revision", *opened.Revision)
		k.watches.rewind(*opened.Revision, GapWentBack)
	}
}

// readRevision is for older replicas, which do not report theirs. It takes the mutex itself. Only a linearizable read
// tells a cell that was founded again from a replica that is behind.
func (k *Keeper) readRevision(current *session, seen uint64) {
	outcome, err := k.insist(&Handle{session: current}, &pb.ReadDirectory{Path: "/", Limit: 1})
	k.mu.Lock()
	defer k.unlockAndStep()
	if revision := outcome.GetDirectory().GetRevision(); err == nil && revision < seen && current.ended == nil {
		k.log(slog.LevelWarn, "the cell has lost its data", "revision", revision, "previous", seen)
		k.watches.rewind(revision, GapWentBack)
	}
}

// rewind starts all watches again after a gap.
func (s *watchSet) rewind(revision uint64, reason GapReason) {
	s.unsent, s.seen = nil, sighting{revision, s.timeline}
	for _, w := range slices.Collect(maps.Values(s.all)) {
		w.position = position{known: true, complete: revision}
		w.deliverGap(revision, reason)
		s.add(w)
	}
}

func (s *watchSet) sendAgain(w *Watch, pause time.Duration) {
	w.sent, w.running, w.retryAt = false, false, time.Now().Add(pause)
	if !w.paused {
		s.unsent = append(s.unsent, w)
	}
}

func (s *watchSet) takeChanges(clock *clock) (watches []*pb.Watch, unwatches []uint64) {
	s.unsent = slices.DeleteFunc(s.unsent, func(w *Watch) bool {
		if w.sent = len(watches) < watchesPerMessage && clock.reached(w.retryAt); w.sent {
			message := proto.CloneOf(w.spec)
			message.AfterRevision = w.position.resume()
			watches = append(watches, message)
		}
		return w.sent
	})
	unwatches, s.unwatches = s.unwatches, nil
	return watches, unwatches
}

func (s *watchSet) onReply(reply *pb.SessionReply) {
	if reply.Timeline != 0 {
		s.timeline = reply.Timeline
	}
	for _, state := range reply.Watches {
		s.otherCells = s.otherCells || state.Number == 0
		if w := s.all[state.Number]; w != nil && w.sent {
			s.onState(w, state)
		}
	}
	for _, event := range reply.Events {
		s.see(event.Revision)
		if _, known := pb.Event_Kind_name[int32(event.Kind)]; !known || event.Kind == Gap {
			continue
		}
		for _, number := range event.Watches {
			if w := s.all[number]; w != nil && w.sent {
				s.deliver(w, event)
			}
		}
	}
	if reply.Revision > 0 {
		s.see(reply.Revision)
		for _, w := range s.all {
			if w.running {
				w.position.complete = max(w.position.complete, reply.Revision)
			}
		}
	}
}

func (s *watchSet) onState(w *Watch, state *pb.WatchState) {
	if state.Failure != nil {
		if failure := reported(state.Failure); Transient(failure) {
			s.sendAgain(w, watchRetry)
		} else {
			s.end(w, failure)
		}
		return
	}
	reason := GapTooOld
	if state.WentBack {
		reason, w.position = GapWentBack, position{}
	}
	if state.Gap || !w.position.known {
		s.see(state.Revision)
		w.position = position{known: true, complete: max(w.position.complete, state.Revision)}
	}
	if state.Gap {
		w.deliverGap(state.Revision, reason)
	}
	if w.running = true; !w.started {
		w.started, w.Start = true, w.position.complete
		signal(w.ready)
	}
}
