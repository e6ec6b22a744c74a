package pb

import (
	"crypto/sha256"
	_ "embed"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

//go:embed sources.sha256
var checksums string

func TestGeneratedCodeIsCurrent(t *testing.T) {
	const repository = "../../../.."
	if _, err := os.Stat(filepath.Join(repository, "Cargo.toml")); err != nil {
		t.Skip("the .proto files are only in a clone of the repository")
	}
	for line := range strings.SplitSeq(strings.TrimSpace(checksums), "\n") {
		sum, name, _ := strings.Cut(line, "  ")
		source, err := os.ReadFile(filepath.Join(repository, "crates/wire/proto", name))
		if err != nil {
			t.Fatal(err)
		}
		if fmt.Sprintf("%x", sha256.Sum256(source)) != sum {
			t.Errorf("%s has changed: run \"go generate ./...\" in clients/go", name)
		}
	}
}
