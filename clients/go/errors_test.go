package bramah

import (
	"errors"
	"testing"

	"bramah.example/bramah/internal/check"
	"bramah.example/bramah/internal/pb"
	"bramah.example/bramah/internal/session"
)

func TestEveryFailureCodeMatchesAnError(t *testing.T) {
	for number := 1; number < len(pb.Failure_Code_name); number++ {
		code, uncertain := pb.Failure_Code(number), number%2 == 0
		err := wrap("set", "/a", &session.Error{Failure: &pb.Failure{Code: code, MayHaveBeenDone: uncertain}})
		check.Is(t, err, errorOfCode[code])
		check.Equal(t, errors.Is(err, ErrMayHaveBeenDone), uncertain)
	}
}

func TestEveryEventKindHasAName(t *testing.T) {
	check.Equal(t, len(eventKinds), len(pb.Event_Kind_name))
}
