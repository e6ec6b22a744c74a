package bramahtest

import (
	"os"
	"path/filepath"
	"testing"

	. "bramah.example/bramah/internal/check"
)

func TestAFailedStartIsExplainedAndLeavesNothing(t *testing.T) {
	folder := t.TempDir()
	t.Setenv("TMPDIR", folder)
	Says(t, Err(New(WithReplicas(0))), "1 to 7")
	Says(t, Err(New(WithFlags("--no-such-flag"))), "--no-such-flag")
	t.Setenv("BRAMAH_PROGRAM", filepath.Join(folder, "missing"))
	Says(t, Err(New()), "set BRAMAH_PROGRAM")
	Equal(t, len(Must(os.ReadDir(folder))), 0)
}
