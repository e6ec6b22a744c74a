package bramah

import (
	"context"
	"errors"
	"fmt"
	"os"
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
// that fails is not repeated within its period. A run that an earlier one blocks is logged. The file path + ".last-run"
// tells people where and when the job last ran, and how it ended.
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
	} else if errors.Is(err, ErrLockHeld) {
		c.reportBlockedRun(ctx, path, period, now)
		return false, nil
	} else if err != nil {
		return false, err
	}
	defer lock.Unlock(ctx)
	if due, err := c.isDue(ctx, path, period, now); !due {
		return false, err
	}
	start := OpSet(path, fmt.Appendf(nil, "started %d\n", now))
	if recorded, err := c.Txn().If(Held(lock.Sequencer())).Then(start).Commit(ctx); !recorded.Succeeded {
		return false, err
	}
	host, _ := os.Hostname() // A record without a host is still of use.
	begun := fmt.Sprintf("started: %s\nhost: %s\nprocess: %d\n", utcNow(), host, os.Getpid())
	c.recordRun(ctx, lock, begun)
	err = lock.Do(ctx, func(ctx context.Context) error { return job(ctx, lock.Sequencer()) })
	result := "ok"
	if err != nil {
		result = fmt.Sprintf("failed: %.1000q", err)
	}
	c.recordRun(context.WithoutCancel(ctx), lock, fmt.Sprintf("%sended: %s\nresult: %s\n", begun, utcNow(), result))
	return true, err
}

func utcNow() string { return time.Now().UTC().Format(time.RFC3339) }

// recordRun only logs a failure, because the record is only for people.
func (c *Client) recordRun(ctx context.Context, lock *Lock, text string) {
	if lock.Context().Err() != nil {
		return
	}
	path := lock.Sequencer().Path + ".last-run"
	if _, err := c.Txn().If(Held(lock.Sequencer())).Then(OpSet(path, []byte(text))).Commit(ctx); err != nil {
		c.logger.WarnContext(ctx, "bramah: cannot record the run of a job", "path", path, "reason", err)
	}
}

// reportBlockedRun logs a holder of an earlier period. A later one is a rival, which is about to record its start.
func (c *Client) reportBlockedRun(ctx context.Context, path string, period time.Duration, now int64) {
	page, _ := c.router.Do(ctx, &pb.ListLocks{Below: path, Limit: 1}) // Without an answer, there is nobody to report.
	ageOfPeriod := time.Now().UnixMilli() - (now - now%period.Milliseconds())
	for _, lock := range page.GetLocks().GetLocks() {
		if len(lock.Holders) == 0 || int64(lock.Holders[0].ForMs) <= ageOfPeriod {
			continue
		}
		if due, _ := c.isDue(ctx, path, period, now); due {
			c.logger.WarnContext(ctx, "bramah: a job is due, but an earlier run still holds its lock",
				"path", path, "holder", lock.Holders[0].Client)
		}
	}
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
