package bramah

import (
	"context"
	"fmt"
	"iter"
	"strconv"
	"strings"

	"bramah.example/bramah/internal/pb"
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
	Term  uint64 // Increases with each new leader.
	Value string // What the leader has proclaimed, typically its name or address.
}

// Campaign waits, as [Client.Lock] does, until this candidate leads. It then publishes value to the observers.
// The only valid option is [WithLockDelay].
func (e Election) Campaign(ctx context.Context, value string, options ...LockOption) (*Leadership, error) {
	settings := lockSettingsOf(true, options)
	if settings.shared {
		return nil, wrap("campaign in", e.path, invalid("leadership cannot be shared"))
	}
	lock, err := e.client.lock(ctx, e.path, settings)
	if err != nil {
		return nil, wrap("campaign in", e.path, err)
	}
	leadership := &Leadership{e, lock}
	if err := leadership.Proclaim(ctx, value); err != nil {
		lock.handle.Discard()
		return nil, err
	}
	return leadership, nil
}

// Leader returns the current leader, or the zero Leader if there is none.
func (e Election) Leader(ctx context.Context) (Leader, error) {
	file, err := e.client.Get(ctx, e.path)
	if err != nil {
		return Leader{}, ignore(err, ErrNotFound)
	}
	// The file outlives its writer's leadership, so only the lock tells whether it is current.
	outcome, err := e.client.do(ctx, "find leader of", e.path, &pb.ListLocks{Below: e.path, Limit: 1})
	for _, lock := range outcome.GetLocks().GetLocks() {
		value, current := strings.CutPrefix(string(file.Contents), termLine(lock.Generation))
		if current && lock.HolderCount > 0 && lock.Path == e.client.canonical(e.path) {
			return Leader{lock.Generation, value}, nil
		}
	}
	return Leader{}, ignore(err, ErrNotFound)
}

func termLine(term uint64) string { return "term " + strconv.FormatUint(term, 10) + "\n" }

// Observe yields the current leader and then each change, with the zero Leader while there is none.
// It may skip a leader that is replaced quickly.
func (e Election) Observe(ctx context.Context) iter.Seq2[Leader, error] {
	return follow(ctx, e.client, e.path,
		WithKinds(EventCreated, EventWritten, EventDeleted, EventLockReleased, EventLockLost),
		func(Leader, []*pb.Event) (Leader, error) { return e.Leader(ctx) },
		func(a, b Leader) bool { return a == b })
}

// Leadership is one term as the leader. Lead under [Leadership.Context], and always call [Leadership.Resign].
type Leadership struct {
	election Election
	lock     *Lock
}

// Term returns the number of this term.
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
