package cells

import (
	"context"

	"google.golang.org/protobuf/proto"

	"bramah.example/bramah/internal/pb"
	"bramah.example/bramah/internal/session"
)

// Refused reports whether a call went to the wrong cell. Only such a call may be sent to another.
func Refused(err error) bool {
	failure, ok := err.(*session.Error)
	return ok && failure.Reason == pb.Failure_WRONG_CELL && !failure.MayHaveBeenDone
}

func refusal(why string) error {
	err := session.Errorf(pb.Failure_INVALID_ARGUMENT, "%s", why)
	err.Reason = pb.Failure_WRONG_CELL
	return err
}

// interrupted is the error of a call that is not under way when its context ends, or is about to.
func interrupted(ctx context.Context, why string) error {
	if ctx.Err() == context.Canceled {
		return session.Errorf(pb.Failure_CODE_UNSPECIFIED, "%w", ctx.Err())
	}
	return session.Errorf(pb.Failure_UNAVAILABLE, "%w: %s", context.DeadlineExceeded, why)
}

// ofCell names the cell in an error, unless it is the local one.
func (r *Router) ofCell(name string, err error) error {
	failure, ok := err.(*session.Error)
	if !ok || name == r.local.name || Refused(err) {
		return err
	}
	named := proto.CloneOf(failure.Failure)
	named.Message = "in the cell " + name + ": " + named.Message
	return &session.Error{Failure: named, Cause: failure.Cause}
}
