package bramah

import (
	"errors"
	"fmt"
	"strings"

	"bramah.example/bramah/internal/pb"
	"bramah.example/bramah/internal/session"
)

// Test for these errors with [errors.Is]. One error can match several. For example, a write that timed out while the
// cell was unreachable can match ErrUnavailable, [context.DeadlineExceeded] and ErrMayHaveBeenDone.
var (
	// ErrMayHaveBeenDone means that a write was sent, but its outcome is unknown. It may even take effect later.
	// A call that fails with any other error certainly had no effect, and is safe to repeat.
	ErrMayHaveBeenDone = errors.New("the call may have taken effect")

	ErrInvalidArgument    = errors.New("invalid argument")
	ErrNotFound           = errors.New("node not found")
	ErrAlreadyExists      = errors.New("node already exists")
	ErrWrongKind          = errors.New("node is of another kind")
	ErrNotEmpty           = errors.New("directory not empty")
	ErrGenerationMismatch = errors.New("generation mismatch")
	ErrValueMismatch      = errors.New("counter has another value")
	ErrOutOfRange         = errors.New("counter would leave its bounds")
	ErrTooLarge           = errors.New("request too large")
	ErrTooMany            = errors.New("too many handles, waiters or watches")
	ErrQuotaExceeded      = errors.New("quota exceeded")
	ErrRevisionGone       = errors.New("revision no longer kept")
	ErrPermissionDenied   = errors.New("permission denied")
	ErrUnauthenticated    = errors.New("credentials missing or refused")
	ErrLockHeld           = errors.New("lock is held")
	ErrStaleSequencer     = errors.New("sequencer no longer valid")
	ErrSessionExpired     = errors.New("session expired")
	ErrUnavailable        = errors.New("cell unavailable")
	ErrOverloaded         = errors.New("cell overloaded")
	ErrNoSpace            = errors.New("cell out of disk space")
	ErrInternal           = errors.New("internal error")

	// ErrTLS means that the client and a replica could not agree on TLS, or that one rejected the other's certificate.
	ErrTLS = session.ErrTLS
	// ErrJeopardy means that the lease ran out without an answer from the cell. The session may or may not be alive.
	ErrJeopardy = session.ErrJeopardy
	// ErrSessionRevoked means that an operator ended the session with "bramah session end". Such an error also matches
	// ErrSessionExpired.
	ErrSessionRevoked = session.ErrRevoked
	// ErrLost means that the node of a lock or an ephemeral file was deleted, or that an ACL no longer allows its use.
	ErrLost = session.ErrLost
	// ErrClosed means that the application has closed the client, or closed or released the object in question.
	ErrClosed = session.ErrClosed
)

var errorOfCode = map[pb.Failure_Code]error{
	pb.Failure_INVALID_ARGUMENT:    ErrInvalidArgument,
	pb.Failure_NOT_FOUND:           ErrNotFound,
	pb.Failure_ALREADY_EXISTS:      ErrAlreadyExists,
	pb.Failure_WRONG_KIND:          ErrWrongKind,
	pb.Failure_NOT_EMPTY:           ErrNotEmpty,
	pb.Failure_GENERATION_MISMATCH: ErrGenerationMismatch,
	pb.Failure_VALUE_MISMATCH:      ErrValueMismatch,
	pb.Failure_OUT_OF_RANGE:        ErrOutOfRange,
	pb.Failure_TOO_LARGE:           ErrTooLarge,
	pb.Failure_SESSION_EXPIRED:     ErrSessionExpired,
	pb.Failure_STALE_DUPLICATE:     ErrInternal,
	pb.Failure_OVERLOADED:          ErrOverloaded,
	pb.Failure_NO_SPACE:            ErrNoSpace,
	pb.Failure_UNAVAILABLE:         ErrUnavailable,
	pb.Failure_DEADLINE_EXCEEDED:   ErrUnavailable,
	pb.Failure_INTERNAL:            ErrInternal,
	pb.Failure_PERMISSION_DENIED:   ErrPermissionDenied,
	pb.Failure_UNAUTHENTICATED:     ErrUnauthenticated,
	pb.Failure_UNKNOWN_HANDLE:      ErrLost,
	pb.Failure_NODE_DELETED:        ErrLost,
	pb.Failure_HANDLE_LACKS_RIGHT:  ErrPermissionDenied,
	pb.Failure_LOCK_HELD:           ErrLockHeld,
	pb.Failure_LOCK_IN_USE:         ErrLockHeld,
	pb.Failure_LOCK_NOT_HELD:       ErrLost,
	pb.Failure_SEQUENCER_INVALID:   ErrStaleSequencer,
	pb.Failure_TOO_MANY:            ErrTooMany,
	pb.Failure_QUOTA_EXCEEDED:      ErrQuotaExceeded,
	pb.Failure_REVISION_GONE:       ErrRevisionGone,
}

// Error has the details of a failed call. Get it with [errors.As].
type Error struct {
	Op      string // The operation, such as "set".
	Path    string // The node, if the operation concerns exactly one.
	Message string // What happened, and what to do about it.

	CurrentGeneration uint64 // With ErrGenerationMismatch: the file's generation, or 0 if it does not exist.
	CurrentValue      int64  // With ErrValueMismatch and ErrOutOfRange: the counter's value.
	TxnIndex          int    // The index of the refused operation in a transaction, or -1.

	causes []error
}

func (e *Error) Error() string {
	return fmt.Sprintf("bramah: %s: %s", strings.TrimSpace(fmt.Sprintf("%s %.200s", e.Op, e.Path)), e.Message)
}

// Unwrap returns the errors that e matches.
func (e *Error) Unwrap() []error { return e.causes }

// wrap turns an error of the session layer into an *Error. It leaves nil and an *Error as they are.
func wrap(op, path string, err error) error {
	if _, wrapped := err.(*Error); wrapped || err == nil {
		return err
	}
	public := &Error{Op: op, Path: path, Message: err.Error(), TxnIndex: -1, causes: []error{err}}
	failure, ok := errors.AsType[*session.Error](err)
	if !ok {
		return public
	}
	public.CurrentGeneration, public.CurrentValue = failure.GetCurrentGeneration(), failure.GetCurrentValue()
	if failure.Part != nil {
		public.TxnIndex = int(*failure.Part)
	}
	if kind := errorOfCode[failure.Code]; kind != nil {
		public.causes = append(public.causes, kind)
	}
	if failure.MayHaveBeenDone {
		public.causes = append(public.causes, ErrMayHaveBeenDone)
	}
	return public
}

func invalid(format string, args ...any) error {
	return session.Errorf(pb.Failure_INVALID_ARGUMENT, format, args...)
}
