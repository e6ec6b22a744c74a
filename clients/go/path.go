package bramah

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"bramah.example/bramah/internal/cells"
)

// canonical removes the prefix /ls/local or /ls/<cell>, as the cell does in the paths that it reports.
func (c *Client) canonical(path string) string {
	if cell, rest := cells.Split(path); cell == "local" || cell == c.cell {
		return rest
	}
	return path
}

// checkPath is for the paths of watches and caches. They travel outside calls, where a bad one could end the stream.
func checkPath(path string) error {
	switch cell, rest := cells.Split(path); {
	case cell != "" && len(cell) <= 64 && isText(cell) && !strings.HasPrefix(rest, "/ls/"):
		return checkPath(rest)
	case path == "/":
		return nil
	case !strings.HasPrefix(path, "/"):
		return invalid("a path must begin with /")
	case len(path) > 4096 || strings.Count(path, "/") > 64:
		return invalid("a path has at most 4,096 bytes and 64 components")
	case !isText(path):
		return invalid("a path must be UTF-8 without control characters")
	}
	for name := range strings.SplitSeq(path[1:], "/") {
		if name == "" || name == "." || name == ".." || len(name) > 255 {
			return invalid(`each component of a path has 1 to 255 bytes, and is neither "." nor ".."`)
		}
	}
	return nil
}

func isText(s string) bool { return utf8.ValidString(s) && !strings.ContainsFunc(s, unicode.IsControl) }
