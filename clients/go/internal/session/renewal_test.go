package session

import (
	"encoding/json"
	"os"
	"testing"
	"time"

	. "bramah.example/bramah/internal/check"
)

// vectorStep is a step of clients/renewal.json. Its times are in milliseconds.
type vectorStep struct {
	At, Sent, Lease, Bytes int
	Input                  string
	vectorResult
}

type vectorResult struct {
	Action     action
	Search     bool
	ValidUntil float64 `json:"valid_until"`
	Wake       float64
}

func TestRenewalVectors(t *testing.T) {
	var cases []struct {
		Name  string
		Steps []vectorStep
	}
	OK(t, json.Unmarshal(Must(os.ReadFile("../../../renewal.json")), &cases))
	Equal(t, len(cases) > 0, true)
	for _, c := range cases {
		var r renewal
		for i, step := range c.Steps {
			if got := step.run(t, &r); got != step.vectorResult {
				t.Errorf("%s, step %d: got %+v, want %+v", c.Name, i+1, got, step.vectorResult)
				break
			}
		}
	}
}

func (step vectorStep) run(t *testing.T, r *renewal) vectorResult {
	at := func(ms int) time.Time { return time.UnixMilli(int64(ms)) }
	ms := func(t time.Time) float64 {
		if t.IsZero() {
			return 0
		}
		return float64(t.UnixNano()) / 1e6
	}
	now, lease := at(step.At), millis(uint32(step.Lease))
	switch step.Input {
	case "opened":
		r.opened(now, at(step.Sent), lease)
	case "closed":
		r.closed()
	case "lease":
		r.granted(lease)
	case "failed":
		r.failed()
	case "heard":
		r.heard()
	case "busy", "idle":
		r.busy = step.Input == "busy"
	case "upload":
		r.uploaded(now, step.Bytes)
	case "tick":
	default:
		t.Fatalf("unknown input %q", step.Input)
	}
	next := r.decide(now)
	return vectorResult{next, r.searching(now), ms(r.validUntil), ms(r.wake(now))}
}
