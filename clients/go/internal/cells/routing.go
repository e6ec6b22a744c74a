package cells

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"bramah.example/bramah/internal/pb"
	"bramah.example/bramah/internal/session"
)

const (
	maxReferrals = 8
	minPause     = 10 * time.Millisecond
	maxPause     = 500 * time.Millisecond
)

// attempt is one try to reach the right cells, with the maps as they were when it began.
type attempt struct {
	local     string
	maps      atlas
	fresh     []string // The cells whose maps were read for it.
	consulted []string // The cells whose maps it has used.
}

// target is a cell, and the path to send to it.
type target struct {
	cell entry
	sent string
}

// place is where a path leads.
type place struct {
	target
	path   string  // Without a cell name.
	origin cellMap // The map that has decided.
	mount  *mount  // The active mount that contains the path, or nil.
}

func (r *Router) newAttempt(fresh []string) *attempt {
	return &attempt{local: r.local.name, maps: *r.maps.Load(), fresh: fresh}
}

func (a *attempt) consult(cell string) cellMap {
	if !slices.Contains(a.consulted, cell) {
		a.consulted = append(a.consulted, cell)
	}
	return a.maps[cell]
}

// refuse returns an error that follows from the maps. It is final only if they are fresh.
func (a *attempt) refuse(format string, args ...any) error {
	a.consult(a.local)
	if slices.ContainsFunc(a.consulted, func(cell string) bool { return !slices.Contains(a.fresh, cell) }) {
		return refusal(fmt.Sprintf(format, args...))
	}
	return session.Errorf(pb.Failure_INVALID_ARGUMENT, format, args...)
}

// resolve finds the cell that a map means by a name. A namesake knows nothing of the mount, and would not refuse.
func (a *attempt) resolve(from cellMap, name string) (entry, error) {
	cell, ok := a.maps.find(a.local, name)
	if !ok {
		return cell, a.refuse(`the cell %.100q is not in the list of cells; check the name, or use "bramah cell add"`, name)
	}
	if meant, listed := from.cells[name]; listed && meant.history != cell.history {
		return cell, a.refuse(`%s knows another cell named %s than this client; compare "bramah cell list"`, from.name, name)
	}
	return cell, nil
}

// named returns the cell that a path names, whatever the mounts say.
func (a *attempt) named(path string) (place, error) {
	name, rest := Split(path)
	if name == "" || name == "local" {
		name = a.local
	}
	cell, err := a.resolve(cellMap{}, name)
	return place{target: target{cell, path}, path: rest}, err
}

func (a *attempt) locate(path string) (place, error) {
	p, err := a.named(path)
	for referrals := 0; err == nil && p.mount == nil; referrals++ {
		p.origin = a.consult(p.cell.name)
		switch mount := p.origin.mountAt(p.path); {
		case referrals > maxReferrals:
			err = a.refuse(`the removed mounts of %s form a cycle; see "bramah mount list"`, path)
		case mount != nil && mount.state == removed:
			p.cell, err = a.resolve(p.origin, mount.home)
		case mount != nil && mount.state == active:
			p.mount = mount
			p.cell, err = a.resolve(p.origin, mount.owner(p.path))
		default: // A cell with a closed mount says why it refuses.
			return p, nil
		}
		p.sent = join(p.cell.name, p.path)
		if p.mount != nil && p.cell.name != p.origin.name { // An owner that has lost the mount must refuse.
			p.sent = join("_mount."+p.cell.name, p.path)
		}
	}
	return p, err
}

// parts returns the part of a subtree at its owner, and the part of each mount in it at the other cells.
func (a *attempt) parts(p place) ([]target, error) {
	targets := []target{p.target}
	for _, mount := range p.origin.mountsWithin(p.path) {
		targets[0].sent = p.origin.part(p.path)
		for _, name := range mount.cells {
			if mount.state != active || name == p.cell.name {
				continue
			}
			cell, err := a.resolve(p.origin, name)
			if err != nil {
				return nil, err
			}
			targets = append(targets, target{cell, p.origin.part(mount.path)})
		}
	}
	return targets, nil
}

// route repeats work with newer maps for as long as it asks the wrong cell (guarantee M-1).
func (r *Router) route(ctx context.Context, work func(context.Context, *attempt) error) (err error) {
	ctx, cancel := r.local.keeper.WithTimeout(ctx)
	defer cancel()
	var fresh []string
	for pause := time.Duration(0); err == nil; pause = min(max(2*pause, minPause), maxPause) {
		a := r.newAttempt(fresh)
		if err = work(ctx, a); !Refused(err) {
			break
		}
		// A last attempt without enough time would leave the outcome unknown.
		if deadline, _ := ctx.Deadline(); time.Until(deadline) <= 2*pause || !session.Sleep(ctx, pause) {
			return interrupted(ctx, err.Error())
		}
		// At first, a path that names another cell does not depend on the local one.
		if pause > 0 || len(a.consulted) == 0 {
			a.consult(a.local)
		}
		fresh, err = a.consulted, r.refresh(ctx, a)
	}
	if session.Transient(err) && r.hasOthers() {
		r.checkMaps()
	}
	return err
}

func (r *Router) refresh(ctx context.Context, a *attempt) error {
	return together(ctx, a.consulted, func(ctx context.Context, _ int, name string) error {
		cell, _ := a.maps.find(a.local, name)
		l, err := r.link(ctx, cell)
		if err != nil {
			return err
		}
		return r.ofCell(name, r.readMap(ctx, l))
	})
}

// in runs work with the session in a cell.
func (r *Router) in(ctx context.Context, cell entry, work func(*session.Keeper) error) error {
	l, err := r.link(ctx, cell)
	if err != nil {
		return err
	}
	return r.ofCell(cell.name, work(l.keeper))
}

// At runs work with the session in the cell that owns a path, and again if that cell refuses. sent is the path to send.
func (r *Router) At(ctx context.Context, path string, work func(ctx context.Context, k *session.Keeper, sent string) error) error {
	return r.route(ctx, func(ctx context.Context, a *attempt) error {
		p, err := a.locate(path)
		if err != nil {
			return err
		}
		return r.in(ctx, p.cell, func(k *session.Keeper) error { return work(ctx, k, p.sent) })
	})
}

// SameOwner reports whether the known maps put two paths into one cell.
func (r *Router) SameOwner(one, other string) bool {
	a := r.newAttempt(nil)
	p, err := a.locate(one)
	q, otherErr := a.locate(other)
	return cmp.Or(err, otherErr) == nil && p.cell == q.cell
}

// prefix returns the cell that a path names, unless that is the local one. Reported paths begin with it too.
func (r *Router) prefix(path string) string {
	if name, _ := Split(path); name != "local" && name != r.local.name {
		return name
	}
	return ""
}

// together works on all items at once. The first error cancels the others, so that a refusal waits for no dead cell.
func together[T any](ctx context.Context, items []T, work func(context.Context, int, T) error) (first error) {
	if len(items) == 1 {
		return work(ctx, 0, items[0])
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var group sync.WaitGroup
	var once sync.Once
	for i, item := range items {
		group.Go(func() {
			if err := work(ctx, i, item); err != nil {
				once.Do(func() { first = err })
				cancel()
			}
		})
	}
	group.Wait()
	return first
}
