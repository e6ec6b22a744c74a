package cells

import (
	"fmt"
	"strings"

	"bramah.example/bramah/internal/pb"
	"bramah.example/bramah/internal/session"
)

const (
	mapPath = "/ls/_map"
	active  = "active"
	removed = "removed"
)

// cellMap is what one cell knows of the others. The zero value stands for a map that was not read yet.
type cellMap struct {
	name, history string
	cells         map[string]entry
	mounts        []*mount
}

// entry is a line of the list of cells.
type entry struct{ name, history, addresses string }

type mount struct {
	line, state, home, path string
	cells                   []string
}

func parseMap(text string) (cellMap, error) {
	m := cellMap{cells: map[string]entry{}}
	for line := range strings.Lines(text) {
		switch f := strings.SplitN(strings.TrimSuffix(line, "\n"), " ", 5); {
		case f[0] == "self" && len(f) == 3:
			m.name, m.history = f[1], f[2]
		case f[0] == "cell" && len(f) == 4:
			m.cells[f[1]] = entry{f[1], f[2], f[3]}
		case f[0] == "mount" && len(f) == 5:
			m.mounts = append(m.mounts, &mount{line, f[1], f[2], f[4], strings.Split(f[3], ",")})
		default:
			return m, session.Errorf(pb.Failure_INTERNAL, "cannot read %.200q in the map of the cell; upgrade this client", line)
		}
	}
	return m, nil
}

// mountAt returns the mount that decides who owns a path, or nil.
func (m cellMap) mountAt(path string) (found *mount) {
	for _, mount := range m.mounts {
		if Within(mount.path, path) && (found == nil || mount.state != removed) {
			found = mount
		}
	}
	return found
}

// mountsWithin returns the mounts at and below a path, except removed ones.
func (m cellMap) mountsWithin(path string) (found []*mount) {
	for _, mount := range m.mounts {
		if mount.state != removed && Within(path, mount.path) {
			found = append(found, mount)
		}
	}
	return found
}

// part returns the name that asks a cell for its own part of a path.
func (m cellMap) part(path string) string {
	var digest uint64
	for _, mount := range m.mountsWithin(path) {
		digest ^= hash(mount.line)
	}
	return join(fmt.Sprintf("_part.%x", digest), path)
}

func (m *mount) owner(path string) string {
	if path == m.path {
		return m.cells[0]
	}
	child, _, _ := strings.Cut(path[len(m.path)+1:], "/")
	return m.cells[hash(child)%uint64(len(m.cells))]
}

func hash(text string) uint64 {
	h := uint64(0xcbf29ce484222325)
	for _, b := range []byte(text) {
		h = (h ^ uint64(b)) * 0x100000001b3
	}
	return (h ^ h>>32) * 0x9e3779b97f4a7c15 >> 32
}

// Split returns the cell that a path names, if any, and the path within that cell.
func Split(path string) (cell, rest string) {
	if named, ok := strings.CutPrefix(path, "/ls/"); ok && named != "" && named[0] != '_' && named[0] != '/' {
		if slash := strings.IndexByte(named, '/'); slash > 0 {
			return named[:slash], named[slash:]
		}
		return named, "/"
	}
	return "", path
}

// Unrouted removes the prefix with which a path is sent to a cell, a mount or a part.
func Unrouted(sent string) string {
	for _, prefix := range []string{"/ls/_mount.", "/ls/_part."} {
		if rest, ok := strings.CutPrefix(sent, prefix); ok {
			sent = "/ls/" + rest
		}
	}
	_, path := Split(sent)
	return path
}

// join is the inverse of Split.
func join(cell, path string) string {
	switch {
	case cell == "":
		return path
	case path == "/":
		return "/ls/" + cell
	}
	return "/ls/" + cell + path
}

// Within reports whether a path is root or lies below it.
func Within(root, path string) bool {
	rest, ok := strings.CutPrefix(path, root)
	return ok && (rest == "" || rest[0] == '/' || root == "/")
}
