package bramah

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"bramah.example/bramah/internal/pb"
	"bramah.example/bramah/internal/session"
)

// A start that lies further in the future is reported, because it would silently keep the job from running.
const maxSkew = time.Hour

// OncePer runs job as in [Lock.Do], unless it has started anywhere in the present period, or an earlier run still holds
// the lock at path. It reports whether the job was started. The start is recorded in the lock's file first, so a job
// that fails is not repeated within its period.
//
// Periods are counted from 1970 in UTC, by the clock of this machine. The only valid option is [WithLockDelay].
func (c *Client) OncePer(ctx context.Context, path string, period time.Duration, job func(context.Context, Sequencer) error,
	options ...LockOption,
) (started bool, err error) {
	if settings := lockSettingsOf(false, options); period < time.Millisecond || settings != (lockSettings{delay: settings.delay}) {
		return false, wrap("run", path, invalid("the period must be at least 1ms, and the only valid option is WithLockDelay"))
	}
	now := time.Now().UnixMilli()
	// A client that is late must not hold the lock, because one of the next period would take it for a run.
	if due, err := c.isDue(ctx, path, period, now); !due {
		return false, err
	}
	lock, err := c.TryLock(ctx, path, options...)
	if failure, ok := errors.AsType[*session.Error](err); ok && failure.Reason == pb.Failure_LOCK_WITHHELD {
		return false, err
	} else if err != nil {
		return false, ignore(err, ErrLockHeld)
	}
	defer lock.Unlock(ctx)
	if due, err := c.isDue(ctx, path, period, now); !due {
		return false, err
	}
	start := OpSet(path, fmt.Appendf(nil, "started %d\n", now))
	if recorded, err := c.Txn().If(Held(lock.Sequencer())).Then(start).Commit(ctx); !recorded.Succeeded {
		return false, err
	}
	return true, lock.Do(ctx, func(ctx context.Context) error { return job(ctx, lock.Sequencer()) })
}

func (c *Client) isDue(ctx context.Context, path string, period time.Duration, now int64) (bool, error) {
	file, err := c.Get(ctx, path)
	text := strings.TrimSpace(string(file.Contents))
	if err = ignore(err, ErrNotFound); err != nil || text == "" {
		return err == nil, err
	}
	number, found := strings.CutPrefix(text, "started ")
	started, err := strconv.ParseInt(number, 10, 64)
	switch {
	case !found || err != nil:
		err = invalid("the file contains something other than the start of a job; use another name")
	case started > now+maxSkew.Milliseconds():
		err = invalid("the job last started %d s in the future; correct the clock that is wrong, and empty the file", (started-now)/1000)
	}
	return err == nil && started/period.Milliseconds() < now/period.Milliseconds(), wrap("run", path, err)
}
