package bramah

import (
	"cmp"
	"context"
	"sync/atomic"
)

// FileCopy has the latest version of a file that the client has seen. Unlike a [Cache], it may be out of date, and it
// keeps answering in an outage.
type FileCopy struct {
	current atomic.Pointer[File]
	refusal atomic.Pointer[error]
	ended   chan struct{}
	err     error
}

// FollowFile reads a file, waiting for the cell if necessary. It then keeps the copy up to date until ctx ends.
func (c *Client) FollowFile(ctx context.Context, path string) (*FileCopy, error) {
	f, read := &FileCopy{ended: make(chan struct{})}, make(chan struct{})
	go func() {
		defer close(f.ended)
		for file, err := range c.watchFile(ctx, path, func(err error) { f.refusal.Store(&err) }) {
			if f.err = err; err == nil && f.current.Swap(&file) == nil {
				close(read)
			}
		}
		f.err = cmp.Or(f.err, ctx.Err())
	}()
	select {
	case <-read:
		return f, nil
	case <-f.ended:
		return nil, f.err
	}
}

// Current returns the copy at once. It is the zero File while the file is missing. Do not change its contents.
func (f *FileCopy) Current() File { return *f.current.Load() }

// Refusal returns why the cell refuses the client's token or right, or nil. Until that is mended, the copy may be stale.
func (f *FileCopy) Refusal() error {
	if refusal := f.refusal.Load(); refusal != nil {
		return *refusal
	}
	return nil
}

// Err returns why the copy is no longer updated, or nil. An outage is no such reason, nor is a [FileCopy.Refusal].
func (f *FileCopy) Err() error {
	select {
	case <-f.ended:
		return f.err
	default:
		return nil
	}
}
