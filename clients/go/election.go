package bramah

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"
	"time"

	"bramah.example/bramah/internal/pb"
	"bramah.example/bramah/internal/session"
)

// Election chooses one leader among candidates, in the order in which they campaign. Candidates and observers can use
// any of Bramah's clients, or "bramah elect".
type Election struct {
	client *Client
	path   string
}

// Election returns the election that uses the file at path, without contacting the cell.
func (c *Client) Election(path string) Election { return Election{c, path} }

// Leader describes the leader of an election. The zero value means that there is none.
type Leader struct {
	Term  uint64 // Increases with each new leader, and from cell version 6 on even if the file is deleted.
	Value string // What the leader has proclaimed, typically its name or address.
}

// LeaderInfo is a [Leader] with the details of its lock. The zero value means that there is none.
type LeaderInfo struct {
	Leader
	// Sequencer equals that of the leader's [Leadership]. Unlike the term, it orders all leaders, so use it with a [Fence].
	Sequencer Sequencer
	Session   uint64
}

// Run campaigns, and runs lead whenever this candidate leads. The context of lead ends when ctx does, or as soon as
// the leadership cannot be trusted. Run then waits for lead to return.
//
// After jeopardy, or if lead fails with [ErrUnavailable] or [ErrUnauthenticated], Run calls lead again once the same term
// is certain. After a lost term, it campaigns again. Otherwise it resigns, and returns the result of lead. If ctx ends,
// it returns nil, unless lead fails for another reason.
//
// Once the cell has admitted this candidate, a refused token or a withdrawn right counts as an outage, and is logged.
func (e Election) Run(ctx context.Context, value string, lead func(context.Context, *Leadership) error, options ...LockOption) error {
	wasAdmitted := false
	options = append(slices.Clip(options), func(s *lockSettings) { s.admitted = &wasAdmitted })
	for failures := 0; ; failures++ {
		leadership, err := e.Campaign(ctx, value, options...)
		again := errors.Is(err, ErrSessionExpired) || errors.Is(err, ErrLost) || wasAdmitted && isAccessGap(err)
		if err == nil {
			failures = 0
			again, err = leadership.serve(ctx, lead)
		}
		if ctx.Err() != nil && (errors.Is(err, ctx.Err()) || errors.Is(err, context.Cause(ctx))) {
			return nil
		}
		if !again {
			return err
		}
		if !session.Sleep(ctx, backgroundPause(failures)) {
			return nil
		}
		e.client.logger.WarnContext(ctx, "bramah: campaigning again", "path", e.path, "reason", err)
	}
}

// serve runs lead until it has finished or the term is lost, and then resigns.
func (l *Leadership) serve(ctx context.Context, lead func(context.Context, *Leadership) error) (lost bool, err error) {
	defer func() {
		// A shutdown must not hang in an outage. The release continues in the background.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*time.Second)
		defer cancel()
		_ = l.Resign(ctx)
	}()
	for failures := 0; ; failures++ {
		distrust, err := l.lock.do(ctx, func(ctx context.Context) error { return lead(ctx, l) })
		passes := errors.Is(err, ErrUnavailable) || errors.Is(err, ErrUnauthenticated)
		if distrust == nil && (l.lock.released.Load() || !passes) {
			return false, err
		}
		if !session.Sleep(ctx, backgroundPause(failures)) {
			return false, nil
		}
		if err := l.Revalidate(ctx); err != nil {
			return true, err
		}
	}
}

// Campaign waits, as [Client.Lock] does, until this candidate leads. It then publishes value to the observers.
// The valid options are [WithLockDelay] and [MustExist].
func (e Election) Campaign(ctx context.Context, value string, options ...LockOption) (*Leadership, error) {
	settings := lockSettingsOf(true, options)
	if settings.shared || settings.ephemeral {
		return nil, wrap("campaign in", e.path, invalid("leadership cannot be shared, and its file must be permanent"))
	}
	lock, err := e.client.lock(ctx, e.path, settings)
	if err != nil {
		return nil, wrap("campaign in", e.path, err)
	}
	leadership := &Leadership{e, lock}
	_, err = outlastOutage(ctx, e.client, e.path, func() (any, error) { return nil, leadership.Proclaim(ctx, value) })
	if err != nil {
		lock.handle.Discard()
		return nil, wrap("campaign in", e.path, err)
	}
	return leadership, nil
}

// Leader returns the current leader, or the zero Leader if there is none.
func (e Election) Leader(ctx context.Context) (Leader, error) {
	info, err := e.LeaderInfo(ctx)
	return info.Leader, err
}

// LeaderInfo is like [Election.Leader], and also returns the leader's sequencer and session.
func (e Election) LeaderInfo(ctx context.Context) (info LeaderInfo, err error) {
	c := e.client
	file, err := c.Get(ctx, e.path)
	if err != nil {
		return info, ignore(err, ErrNotFound)
	}
	// The file outlives its writer's leadership, so only the lock tells whether it is current.
	outcome, err := c.do(ctx, "find leader of", e.path, &pb.ListLocks{Below: e.path, Limit: 1})
	for _, lock := range outcome.GetLocks().GetLocks() {
		value, current := strings.CutPrefix(string(file.Contents), termLine(lock.Generation))
		if !current || lock.HolderCount == 0 || lock.Path != c.canonical(e.path) {
			continue
		}
		err = c.router.At(ctx, e.path, func(_ context.Context, k *session.Keeper, _ string) error {
			info.Leader = Leader{lock.Generation, value}
			info.Sequencer = Sequencer{Path: c.router.SequencerPath(k, e.path, lock.HasMoved), Instance: file.Instance, Generation: lock.Generation}
			for _, holder := range lock.Holders {
				info.Session = holder.Session
			}
			return nil
		})
	}
	return info, wrap("find leader of", e.path, ignore(err, ErrNotFound))
}

func termLine(term uint64) string { return "term " + strconv.FormatUint(term, 10) + "\n" }

// Observe yields the current leader and then each change, with the zero Leader while there is none.
// It may skip a leader that is replaced quickly.
func (e Election) Observe(ctx context.Context) iter.Seq2[Leader, error] {
	return observe(ctx, e, e.Leader)
}

// ObserveInfo is like [Election.Observe], and also yields each leader's sequencer and session.
func (e Election) ObserveInfo(ctx context.Context) iter.Seq2[LeaderInfo, error] {
	return observe(ctx, e, e.LeaderInfo)
}

func observe[T comparable](ctx context.Context, e Election, read func(context.Context) (T, error)) iter.Seq2[T, error] {
	return keepFollowing(ctx, e.client, e.path,
		WithKinds(EventCreated, EventWritten, EventDeleted, EventLockReleased, EventLockLost),
		func(T, []*pb.Event) (T, error) { return read(ctx) },
		func(a, b T) bool { return a == b }, func(error) {})
}

// Leadership is one term as the leader. Lead in [Leadership.Do], and always call [Leadership.Resign].
type Leadership struct {
	election Election
	lock     *Lock
}

// Do runs work for as long as ctx lasts and the leadership can be trusted. See [Lock.Do].
func (l *Leadership) Do(ctx context.Context, work func(context.Context) error) error {
	return l.lock.Do(ctx, work)
}

// Term returns the number of this term. For fencing, use [Leadership.Sequencer].
func (l *Leadership) Term() uint64 { return l.lock.sequencer.Generation }

// Context is cancelled as soon as the leadership cannot be trusted. See [Lock.Context].
func (l *Leadership) Context() context.Context { return l.lock.Context() }

// Revalidate waits until jeopardy is over. See [Lock.Revalidate].
func (l *Leadership) Revalidate(ctx context.Context) error { return l.lock.Revalidate(ctx) }

// Sequencer returns the fencing token of this term.
func (l *Leadership) Sequencer() Sequencer { return l.lock.sequencer }

// Proclaim publishes a new value without a new election. It fails with [ErrLost] if the term is over.
func (l *Leadership) Proclaim(ctx context.Context, value string) error {
	write := OpSet(l.election.path, []byte(termLine(l.Term())+value))
	result, err := l.election.client.Txn().If(Held(l.Sequencer())).Then(write).Commit(ctx)
	if err == nil && !result.Succeeded {
		return wrap("proclaim in", l.election.path, fmt.Errorf("%w: term %d is over; campaign again", ErrLost, l.Term()))
	}
	return err
}

// Resign lets the next candidate lead. See [Lock.Unlock].
func (l *Leadership) Resign(ctx context.Context) error { return l.lock.Unlock(ctx) }
