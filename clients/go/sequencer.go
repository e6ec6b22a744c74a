package bramah

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"sync"

	"bramah.example/bramah/internal/cells"
	"bramah.example/bramah/internal/pb"
	"bramah.example/bramah/internal/session"
)

// Sequencer is a fencing token: it identifies one acquisition of a lock. The holder sends it with each request, so
// that the protected resource can reject a former holder with [Fence], [Held] or [Client.CheckSequencer].
type Sequencer struct {
	Path       string // It begins with /ls/<cell> if the cell knows others.
	Instance   uint64 // Of the node. It increases if the node is deleted and created again.
	Generation uint64 // Of the lock. It increases each time the lock goes from free to held.
	Shared     bool
}

// String returns the text form that all clients and the command line use, such as "/jobs/backup#x12.3".
func (s Sequencer) String() string {
	mode := 'x'
	if s.Shared {
		mode = 's'
	}
	return fmt.Sprintf("%s#%c%d.%d", s.Path, mode, s.Instance, s.Generation)
}

// ParseSequencer is the inverse of [Sequencer.String].
func ParseSequencer(text string) (Sequencer, error) {
	if mark := strings.LastIndexByte(text, '#'); mark > 0 && text[0] == '/' {
		s := Sequencer{Path: text[:mark]}
		var mode rune
		_, err := fmt.Sscanf(text[mark:], "#%c%d.%d", &mode, &s.Instance, &s.Generation)
		s.Shared = mode == 's'
		if err == nil && s.String() == text {
			return s, nil
		}
	}
	return Sequencer{}, wrap("parse sequencer", "", invalid("%.200q does not have the form /jobs/backup#x12.3", text))
}

// MarshalText implements [encoding.TextMarshaler].
func (s Sequencer) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText implements [encoding.TextUnmarshaler].
func (s *Sequencer) UnmarshalText(text []byte) (err error) {
	*s, err = ParseSequencer(string(text))
	return err
}

func (s Sequencer) message() *pb.Sequencer {
	return &pb.Sequencer{Path: s.Path, Instance: s.Instance, Generation: s.Generation, Shared: s.Shared}
}

// CheckSequencer asks the cell whether the lock is still held under s. If not, it returns [ErrStaleSequencer].
func (c *Client) CheckSequencer(ctx context.Context, s Sequencer) error {
	_, err := c.do(ctx, "check sequencer of", s.Path, &pb.CheckSequencer{Sequencer: s.message()})
	return err
}

// Fence protects a resource from the former holders of one lock, without contacting the cell.
// The zero value is ready to use. It keeps the newest sequencer only in memory.
//
// Sequencers with and without the name of the cell count as one lock. Those of a second cell are invalid.
type Fence struct {
	mu     sync.Mutex
	newest Sequencer
	cell   string // The first that a sequencer has named.
}

// Do runs action, unless the fence has already seen a newer sequencer: then it returns [ErrStaleSequencer].
// Actions run one at a time, so that a new holder cannot get between the check and the action.
func (f *Fence) Do(s Sequencer, action func() error) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	cell, path := cells.Split(s.Path)
	if cell == "" || cell == "local" {
		cell = f.cell
	}
	if _, guarded := cells.Split(f.newest.Path); guarded != "" && guarded != path || f.cell != "" && f.cell != cell {
		return wrap("fence", s.Path, invalid("this fence guards %s; use one fence for each lock", f.newest.Path))
	}
	if cmp.Or(cmp.Compare(s.Instance, f.newest.Instance), cmp.Compare(s.Generation, f.newest.Generation)) < 0 {
		return wrap("fence", s.Path, session.Errorf(pb.Failure_SEQUENCER_INVALID, "%v is older than %v", s, f.newest))
	}
	f.newest, f.cell = s, cell
	return action()
}
