package bramah

import (
	"cmp"
	"context"

	"bramah.example/bramah/internal/pb"
)

// Counter is a 64-bit integer in the cell. Each successful change counts exactly once, even if the client had to
// resend it. The first Add or Reset creates the counter and the directories above it.
type Counter struct {
	client *Client
	path   string
}

// Counter returns the counter at path, without contacting the cell.
func (c *Client) Counter(path string) Counter { return Counter{c, path} }

// Bound limits the result of an addition. An addition that would cross it fails with [ErrOutOfRange].
type Bound struct{ floor, ceiling *int64 }

// WithFloor is the lowest value that the addition may produce.
func WithFloor(floor int64) Bound { return Bound{floor: &floor} }

// WithCeiling is the highest value that the addition may produce.
func WithCeiling(ceiling int64) Bound { return Bound{ceiling: &ceiling} }

func newIncrement(path string, delta int64, bounds []Bound) *pb.Increment {
	add := &pb.Increment{Path: path, Delta: delta, Create: true}
	for _, bound := range bounds {
		add.Floor, add.Ceiling = cmp.Or(bound.floor, add.Floor), cmp.Or(bound.ceiling, add.Ceiling)
	}
	return add
}

// Add adds delta, which may be negative, and returns the new value.
func (c Counter) Add(ctx context.Context, delta int64, bounds ...Bound) (int64, error) {
	outcome, err := c.client.do(ctx, "add to", c.path, newIncrement(c.path, delta, bounds))
	return outcome.GetCounter().GetValue(), err
}

// Get returns the value, or [ErrNotFound] if the counter does not exist.
func (c Counter) Get(ctx context.Context) (int64, error) {
	outcome, err := c.client.readCounter(ctx, c.path)
	return outcome.GetCounter().GetValue(), err
}

// GetWithRevision is like Get, and also returns the revision of the counter's last change.
func (c Counter) GetWithRevision(ctx context.Context) (value int64, revision uint64, err error) {
	outcome, err := c.client.readCounter(ctx, c.path)
	return outcome.GetCounter().GetValue(), outcome.GetCounter().GetRevision(), err
}

func (c *Client) readCounter(ctx context.Context, path string) (*pb.Outcome, error) {
	return c.do(ctx, "get counter", path, &pb.GetCounter{Path: path})
}

// Reset sets the value.
func (c Counter) Reset(ctx context.Context, value int64) error {
	_, err := c.client.do(ctx, "reset", c.path, &pb.ResetCounter{Path: c.path, Value: value, Create: true})
	return err
}

// CompareAndSwap sets the value of an existing counter if it is old. Otherwise it fails with [ErrValueMismatch].
func (c Counter) CompareAndSwap(ctx context.Context, old, value int64) error {
	_, err := c.client.do(ctx, "reset", c.path, &pb.ResetCounter{Path: c.path, Value: value, Expect: &old})
	return err
}
