package session

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"bramah.example/bramah/internal/pb"
)

// Conditions that have no failure code in the protocol. Package bramah documents them.
var (
	ErrTLS      = errors.New("TLS failed")
	ErrJeopardy = errors.New("the session is in jeopardy: its lease ran out without an answer from the cell")
	ErrLost     = errors.New("ownership was lost")
	ErrRevoked  = errors.New("an operator ended the session")
	ErrClosed   = errors.New("closed by the application")
)

// Error is a failure that the cell reported, or one of the client in the same form.
type Error struct {
	*pb.Failure
	Cause error
}

// Errorf returns a failure that certainly had no effect. The format may wrap errors with %w.
func Errorf(code pb.Failure_Code, format string, args ...any) *Error {
	cause := fmt.Errorf(format, args...)
	return &Error{&pb.Failure{Code: code, Message: cause.Error()}, cause}
}

func (e *Error) Error() string {
	switch {
	case e.MayHaveBeenDone:
		return e.Message + " (the call may have taken effect)"
	case inconclusive(e.Code) && e.Code != pb.Failure_SESSION_EXPIRED, e.Code == pb.Failure_CODE_UNSPECIFIED:
		return e.Message + " (the call had no effect)"
	}
	return e.Message
}

func (e *Error) Unwrap() error { return e.Cause }

// Code returns the failure code of an error, or CODE_UNSPECIFIED.
func Code(err error) pb.Failure_Code {
	if failure, ok := errors.AsType[*Error](err); ok {
		return failure.Code
	}
	return pb.Failure_CODE_UNSPECIFIED
}

// describe returns an error's text without the remark on whether a call took effect.
func describe(err error) string {
	if failure, ok := err.(*Error); ok {
		return failure.Message
	}
	return err.Error()
}

// reported converts a failure from the cell. A code from a newer version counts as INTERNAL.
func reported(failure *pb.Failure) *Error {
	if _, known := pb.Failure_Code_name[int32(failure.Code)]; !known || failure.Code == 0 {
		failure.Code = pb.Failure_INTERNAL
	}
	// The fallback for older replicas and session proxies, which send no reason.
	if failure.Reason == pb.Failure_REASON_UNSPECIFIED && failure.Code == pb.Failure_INVALID_ARGUMENT &&
		strings.HasPrefix(failure.Message, "wrong cell: ") {
		failure.Reason = pb.Failure_WRONG_CELL
	}
	if failure.Code == pb.Failure_DEADLINE_EXCEEDED {
		return &Error{failure, context.DeadlineExceeded}
	}
	return &Error{Failure: failure}
}

// GaveUp returns the error of a caller whose context ended while it waited to repeat a failed attempt.
func GaveUp(ctx context.Context, last error) error {
	if errors.Is(last, ctx.Err()) {
		return last
	}
	failure := Errorf(Code(last), "%w: %s", ctx.Err(), describe(last))
	if cause, ok := errors.AsType[*Error](last); ok {
		failure.MayHaveBeenDone = cause.MayHaveBeenDone
	}
	return failure
}

// Transient reports whether a later attempt may succeed without anybody's intervention.
func Transient(err error) bool { return transient(Code(err)) }

func transient(code pb.Failure_Code) bool {
	return code == pb.Failure_OVERLOADED || code == pb.Failure_UNAVAILABLE ||
		code == pb.Failure_DEADLINE_EXCEEDED || code == pb.Failure_INTERNAL
}

// inconclusive reports whether a failure concerns only one copy of a command, so that another may have succeeded.
func inconclusive(code pb.Failure_Code) bool {
	return transient(code) || code == pb.Failure_NO_SPACE ||
		code == pb.Failure_SESSION_EXPIRED || code == pb.Failure_UNAUTHENTICATED
}
