package bramah

import (
	"context"
	"errors"
	"time"

	"bramah.example/bramah/internal/pb"
	"bramah.example/bramah/internal/session"
)

// outlastOutage repeats an idempotent attempt while it fails for a transient reason, or because its session expired.
// Only the context limits that.
func outlastOutage[T any](ctx context.Context, c *Client, path string, attempt func() (T, error)) (T, error) {
	for failures := 0; ; failures++ {
		value, err := attempt()
		if !session.Transient(err) && session.Code(err) != pb.Failure_SESSION_EXPIRED {
			return value, err
		}
		if !session.Sleep(ctx, backgroundPause(failures)) {
			return value, session.GaveUp(ctx, err)
		}
		c.logger.WarnContext(ctx, "bramah: still waiting for the cell", "path", path, "reason", err)
	}
}

// isAccessGap reports whether the cell refuses a token or lacks a right. If these have worked before, somebody can
// mend them, so whatever runs in the background waits for that.
func isAccessGap(err error) bool {
	return errors.Is(err, ErrUnauthenticated) || errors.Is(err, ErrPermissionDenied)
}

func backgroundPause(failures int) time.Duration {
	return session.Backoff(failures, 50*time.Millisecond, 2*time.Second)
}
