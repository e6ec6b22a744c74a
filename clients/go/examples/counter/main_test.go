package main

import (
	"testing"

	"bramah.example/bramah"
	"bramah.example/bramah/bramahtest"
	. "bramah.example/bramah/internal/check"
)

func TestCountIsExactThroughALeaderKill(t *testing.T) {
	const each = 60
	cell := bramahtest.Start(t, bramahtest.WithReplicas(3))
	client, leader := cell.Client(t), cell.Leader(t)
	OK(t, client.Counter("/visits").Reset(t.Context(), 0))
	watch := Must(client.Watch(Context(t), "/visits", bramah.WithKinds(bramah.EventCounterChanged)))
	counted := Async(func() (int64, error) { return run(t.Context(), cell.Config(), each) })

	// The watch crosses the fail-over too, and must show each value once.
	var seen int64
	for event, err := range watch.Events() {
		OK(t, err)
		seen++
		Equal(t, event.Value, seen)
		if seen == 20 {
			cell.Kill(leader)
		} else if seen == clients*each {
			break
		}
	}
	Equal(t, seen, clients*each)
	Equal(t, Must(counted()), clients*each)

	// The restarted replica is needed for a majority.
	cell.Restart(t, leader)
	cell.Kill((leader + 1) % 3)
	Equal(t, Must(client.Counter("/visits").Get(t.Context())), clients*each)
}
