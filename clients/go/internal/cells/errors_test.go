package cells

import (
	"testing"

	. "bramah.example/bramah/internal/check"
	"bramah.example/bramah/internal/pb"
	"bramah.example/bramah/internal/session"
)

func TestOnlyTheReasonSendsACallToAnotherCell(t *testing.T) {
	refused := func(reason pb.Failure_Reason, text string) bool {
		return Refused(&session.Error{Failure: &pb.Failure{Code: pb.Failure_INVALID_ARGUMENT, Reason: reason, Message: text}})
	}
	Equal(t, refused(pb.Failure_WRONG_CELL, "ask somebody else"), true)
	Equal(t, refused(99, "wrong cell: a later reason"), false)
	Equal(t, Refused(refusal("the list of cells has changed")), true)
}
