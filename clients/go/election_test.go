package bramah_test

import (
	"context"
	"errors"
	"testing"

	"bramah.example/bramah"
	. "bramah.example/bramah/internal/check"
)

func TestObserversCanOrderLeadersAfterTheFileWasDeleted(t *testing.T) {
	ctx, client, dir := setUp(t)
	election := client.Election(dir + "/leader")
	observe := func(l *bramah.Leadership) bramah.LeaderInfo {
		return Until(t, election.ObserveInfo(ctx), func(i bramah.LeaderInfo) bool { return i.Sequencer == l.Sequencer() })
	}
	old := observe(Must(election.Campaign(ctx, "a")))
	Equal(t, old.Session, Must(client.SessionFor(ctx, dir)).ID)
	OK(t, client.Delete(ctx, dir+"/leader"))
	Equal(t, observe(Must(election.Campaign(ctx, "a"))).Sequencer.Instance > old.Sequencer.Instance, true)
}

func TestRunLeadsAgainUntilItsContextEnds(t *testing.T) {
	ctx, client, dir := setUp(t)
	election, terms := client.Election(dir+"/leader"), make(chan bramah.Sequencer, 16)
	running, stop := context.WithCancel(ctx)
	stopped := Async(func() (any, error) {
		defer close(terms)
		return nil, election.Run(running, "a", func(ctx context.Context, l *bramah.Leadership) error {
			terms <- l.Sequencer()
			<-ctx.Done()
			return ctx.Err()
		})
	})
	first := <-terms
	expire(t, client)
	second := <-terms
	Equal(t, second.Generation > first.Generation, true)
	OK(t, client.Delete(ctx, dir+"/leader"))
	Equal(t, (<-terms).Instance > second.Instance, true)
	stop()
	OK(t, Err(stopped()))
	Must(client.Lock(ctx, dir+"/leader"))
}

func TestRunRepeatsOnlyWorkThatMetAnOutage(t *testing.T) {
	ctx, client, dir := setUp(t)
	broken := errors.New("broken")
	var terms []uint64
	Is(t, client.Election(dir+"/leader").Run(ctx, "a", func(_ context.Context, l *bramah.Leadership) error {
		terms = append(terms, l.Term())
		return []error{bramah.ErrUnavailable, broken}[len(terms)-1]
	}), broken)
	Equal(t, terms, []uint64{terms[0], terms[0]})
	Must(client.Lock(ctx, dir+"/leader"))
}
