package cells

import (
	"context"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"bramah.example/bramah/internal/pb"
	"bramah.example/bramah/internal/session"
)

// Do is [session.Keeper.Do] in the cell that owns the operation's paths.
func (r *Router) Do(ctx context.Context, message proto.Message) (*pb.Outcome, error) {
	if !r.hasOthers() {
		began := time.Now()
		if outcome, err := r.local.keeper.Do(ctx, message); !Refused(err) {
			return outcome, err
		}
		if _, limited := ctx.Deadline(); !limited {
			var cancel context.CancelFunc
			ctx, cancel = context.WithDeadline(ctx, began.Add(r.config.Timeout))
			defer cancel()
		}
		if err := r.readMap(ctx, r.local); err != nil {
			return nil, err
		}
	}
	var outcome *pb.Outcome
	err := r.route(ctx, func(ctx context.Context, a *attempt) (err error) {
		outcome, err = r.doAtOwner(ctx, a, proto.Clone(message))
		return err
	})
	if list, ok := message.(*pb.ListLocks); ok {
		for _, lock := range outcome.GetLocks().GetLocks() {
			lock.Path = join(r.prefix(list.Below), lock.Path)
		}
	}
	return outcome, err
}

func (r *Router) doAtOwner(ctx context.Context, a *attempt, message proto.Message) (*pb.Outcome, error) {
	p, err := a.address(message)
	if err != nil {
		return nil, err
	}
	if p.mount != nil && p.mount.path == p.path && len(p.mount.cells) > 1 {
		// This client lists only the locks of files, which need no merging.
		switch read := message.(type) {
		case *pb.GetStat:
			read.Path = p.origin.part(p.path)
			return r.merge(ctx, a, p, read, mergeStats)
		case *pb.ReadDirectory:
			read.Path, read.AtRevision = p.origin.part(p.path), 0
			return r.merge(ctx, a, p, read, mergePages)
		}
	}
	return r.send(ctx, p.cell, message)
}

func (r *Router) send(ctx context.Context, cell entry, message proto.Message) (outcome *pb.Outcome, err error) {
	err = r.in(ctx, cell, func(k *session.Keeper) (err error) {
		outcome, err = k.Do(ctx, message)
		return err
	})
	return outcome, err
}

// address rewrites the paths of an operation for their one owner, and returns the place of the first.
func (a *attempt) address(message proto.Message) (place, error) {
	first, firstPath := place{target: target{cell: entry{name: a.local}}}, ""
	for i, field := range pathFields(message.ProtoReflect(), nil) {
		path, find := field.of.Get(field.name).String(), a.locate
		if _, isSequencer := field.of.Interface().(*pb.Sequencer); isSequencer {
			find = a.named
		}
		p, err := find(path)
		switch {
		case err != nil:
			return p, err
		case i == 0:
			first, firstPath = p, path
		case p.cell != first.cell:
			return p, a.refuse("a transaction cannot span cells, but %.200s is in %s and %.200s is in %s",
				firstPath, first.cell.name, path, p.cell.name)
		}
		field.of.Set(field.name, protoreflect.ValueOfString(p.sent))
	}
	return first, nil
}

type pathField struct {
	of   protoreflect.Message
	name protoreflect.FieldDescriptor
}

// pathFields appends the fields that hold paths, at any depth.
func pathFields(message protoreflect.Message, found []pathField) []pathField {
	fields := message.Descriptor().Fields()
	for i := range fields.Len() {
		switch field := fields.Get(i); {
		case !message.Has(field):
		case slices.Contains([]protoreflect.Name{"path", "below", "exists", "absent"}, field.Name()):
			found = append(found, pathField{message, field})
		case field.Message() != nil && field.IsList():
			list := message.Get(field).List()
			for j := range list.Len() {
				found = pathFields(list.Get(j).Message(), found)
			}
		case field.Message() != nil:
			found = pathFields(message.Get(field).Message(), found)
		}
	}
	return found
}

// merge sends a read to all cells of a directory, and adds the other outcomes to that of the first cell.
func (r *Router) merge(ctx context.Context, a *attempt, p place, read proto.Message, add func(all, part *pb.Outcome)) (*pb.Outcome, error) {
	targets, err := a.parts(p)
	if err != nil {
		return nil, err
	}
	parts := make([]*pb.Outcome, len(targets))
	err = together(ctx, targets, func(ctx context.Context, i int, t target) (err error) {
		parts[i], err = r.send(ctx, t.cell, read)
		return err
	})
	if err != nil {
		return nil, err
	}
	for _, part := range parts[1:] {
		add(parts[0], part)
	}
	return parts[0], nil
}

func mergeStats(all, part *pb.Outcome) { all.GetStat().Children += part.GetStat().Children }

// mergePages ends the page where the first incomplete one does, because that cell may have the next name.
func mergePages(all, part *pb.Outcome) {
	merged, other := all.GetDirectory(), part.GetDirectory()
	entries := slices.Concat(merged.Entries, other.Entries)
	for _, page := range []*pb.DirectoryPage{merged, other} {
		if page.More && len(page.Entries) > 0 {
			last := page.Entries[len(page.Entries)-1].Name
			entries = slices.DeleteFunc(entries, func(e *pb.DirectoryEntry) bool { return e.Name > last })
		}
	}
	slices.SortFunc(entries, func(a, b *pb.DirectoryEntry) int { return strings.Compare(a.Name, b.Name) })
	merged.Entries, merged.More, merged.Revision = entries, merged.More || other.More, 0
}

// Open is [session.Keeper.Open] in the cell that owns the node.
func (r *Router) Open(ctx context.Context, open *pb.OpenNode) (handle *session.Handle, err error) {
	err = r.At(ctx, open.Path, func(ctx context.Context, k *session.Keeper, sent string) (err error) {
		addressed := proto.CloneOf(open)
		addressed.Path = sent
		handle, err = k.Open(ctx, addressed)
		return err
	})
	return handle, err
}

// SequencerPath returns the path for the sequencers of a node in the cell of k.
// A node that has moved to the local cell keeps its short name, so that a fence compares it with its former holders.
func (r *Router) SequencerPath(k *session.Keeper, path string, hasMoved bool) string {
	_, path = Split(path)
	if k != r.local.keeper || !hasMoved && (r.hasOthers() || k.KnowsOtherCells()) {
		return join(k.Status().Cell, path)
	}
	return path
}
