package bramah

import (
	"context"
	"errors"

	"bramah.example/bramah/internal/pb"
)

// Kind is the kind of a node.
type Kind string

// The kinds of nodes.
const (
	KindDirectory Kind = "directory"
	KindFile      Kind = "file"
	KindCounter   Kind = "counter"
)

func kindOf(kind pb.Kind) Kind {
	switch kind {
	case pb.Kind_KIND_DIRECTORY:
		return KindDirectory
	case pb.Kind_KIND_FILE:
		return KindFile
	case pb.Kind_KIND_COUNTER:
		return KindCounter
	}
	return ""
}

// ACL names the files in /acl that list who may use a node. An empty name allows everybody.
type ACL struct {
	Read, Write, ChangeACL string
}

// Stat is the metadata of a node.
type Stat struct {
	Kind             Kind
	Instance         uint64 // Greater than that of any earlier node of the same name.
	Generation       uint64 // Increases with each write of the contents.
	LockGeneration   uint64 // Increases each time the lock goes from free to held.
	ACLGeneration    uint64
	Checksum         uint64 // XXH3-64 of the contents.
	Size             uint64 // In bytes.
	Children         uint64
	CreatedRevision  uint64
	ModifiedRevision uint64
	Ephemeral        bool
	ACL              ACL
}

func statOf(s *pb.Stat) Stat {
	if s == nil {
		return Stat{}
	}
	return Stat{
		Kind: kindOf(s.Kind), Instance: s.Instance,
		Generation: s.ContentGeneration, LockGeneration: s.LockGeneration, ACLGeneration: s.AclGeneration,
		Checksum: s.Checksum, Size: s.Length, Children: s.Children,
		CreatedRevision: s.CreatedRevision, ModifiedRevision: s.ModifiedRevision, Ephemeral: s.Ephemeral,
		ACL: ACL{s.Acl.GetRead(), s.Acl.GetWrite(), s.Acl.GetChangeAcl()},
	}
}

// File is the contents and the metadata of a file at one moment.
type File struct {
	Contents []byte
	Stat
}

// Exists is false for the zero File, by which [Client.WatchFile] reports a missing file.
func (f File) Exists() bool { return f.Kind != "" }

func fileOf(outcome *pb.Outcome) File {
	return File{outcome.GetContents().GetContents(), statOf(outcome.GetContents().GetStat())}
}

// Entry is a child of a directory. If the client may not read the child, only its name and kind are set.
type Entry struct {
	Name string
	Stat
}

func entriesOf(outcome *pb.Outcome) []Entry {
	var entries []Entry
	for _, entry := range outcome.GetDirectory().GetEntries() {
		entries = append(entries, Entry{entry.Name, statOf(entry.Stat)})
	}
	return entries
}

// Result describes a completed write. Fields that do not apply to the operation are zero.
type Result struct {
	Revision   uint64 // The revision of the change.
	Generation uint64 // The new generation of the contents, or of the ACL names.
	Created    bool   // The file or directory did not exist before.
	Value      int64  // The new value of the counter.
}

func resultOf(outcome *pb.Outcome) Result {
	switch o := outcome.GetOutcome().(type) {
	case *pb.Outcome_Written:
		return Result{Revision: o.Written.Revision, Generation: o.Written.Generation, Created: o.Written.Created}
	case *pb.Outcome_Deleted:
		return Result{Revision: o.Deleted.Revision}
	case *pb.Outcome_Counter:
		return Result{Revision: o.Counter.Revision, Value: o.Counter.Value}
	case *pb.Outcome_AclSet:
		return Result{Revision: o.AclSet.Revision, Generation: o.AclSet.Generation}
	}
	return Result{}
}

// SetOption is [WithParents] or [IfGeneration].
type SetOption interface{ applyToSet(*pb.SetContents) }

// Condition makes a write or a deletion conditional. See [IfGeneration].
type Condition struct{ generation *uint64 }

// IfGeneration makes the call fail with [ErrGenerationMismatch] unless the file has this generation.
// Generation 0 means that the file must not exist.
func IfGeneration(generation uint64) Condition { return Condition{&generation} }

func (c Condition) applyToSet(set *pb.SetContents) { set.IfGeneration = c.generation }

func requiredGeneration(conditions []Condition) *uint64 {
	if len(conditions) == 0 {
		return nil
	}
	return conditions[len(conditions)-1].generation
}

type withParents struct{}

// WithParents creates the missing directories above the file.
func WithParents() SetOption { return withParents{} }

func (withParents) applyToSet(set *pb.SetContents) { set.Parents = true }

func newSet(path string, contents []byte, options []SetOption) *pb.SetContents {
	set := &pb.SetContents{Path: path, Contents: contents}
	for _, option := range options {
		option.applyToSet(set)
	}
	return set
}

func newSetACL(path string, acl ACL, conditions []Condition) *pb.SetAcl {
	names := &pb.AclNames{Read: acl.Read, Write: acl.Write, ChangeAcl: acl.ChangeACL}
	return &pb.SetAcl{Path: path, Names: names, IfGeneration: requiredGeneration(conditions)}
}

// Get reads a file. Like every read, it sees all writes that were acknowledged before it began.
func (c *Client) Get(ctx context.Context, path string) (File, error) {
	outcome, err := c.readContents(ctx, path)
	return fileOf(outcome), err
}

func (c *Client) readContents(ctx context.Context, path string) (*pb.Outcome, error) {
	return c.do(ctx, "get", path, &pb.GetContents{Path: path})
}

// Stat reads the metadata of a node of any kind.
func (c *Client) Stat(ctx context.Context, path string) (Stat, error) {
	outcome, err := c.readStat(ctx, path)
	return statOf(outcome.GetStat()), err
}

func (c *Client) readStat(ctx context.Context, path string) (*pb.Outcome, error) {
	return c.do(ctx, "stat", path, &pb.GetStat{Path: path})
}

// Exists reports whether a node exists.
func (c *Client) Exists(ctx context.Context, path string) (bool, error) {
	_, err := c.readStat(ctx, path)
	return err == nil, ignore(err, ErrNotFound)
}

// ignore returns nil if err matches the expected error.
func ignore(err, expected error) error {
	if errors.Is(err, expected) {
		return nil
	}
	return err
}

// List returns all children of a directory as of one revision, sorted by name.
// A directory that is spread over several cells has no common revision.
func (c *Client) List(ctx context.Context, path string) ([]Entry, error) {
	outcome, err := c.readDirectory(ctx, path)
	return entriesOf(outcome), err
}

// ListWithRevision is like [Client.List], and also returns the revision of the listing. A watch with [AfterRevision]
// reports exactly the changes since then. The revision is 0 for a directory that is spread over several cells.
func (c *Client) ListWithRevision(ctx context.Context, path string) ([]Entry, uint64, error) {
	outcome, err := c.readDirectory(ctx, path)
	return entriesOf(outcome), outcome.GetDirectory().GetRevision(), err
}

// readDirectory joins all pages into one. It starts again if the replica that kept their revision is gone.
func (c *Client) readDirectory(ctx context.Context, path string) (*pb.Outcome, error) {
	const maxRestarts = 3
	all, after := new(pb.DirectoryPage), ""
	for restarts := 0; ; {
		outcome, err := c.do(ctx, "list", path, &pb.ReadDirectory{Path: path, After: after, AtRevision: all.Revision})
		if errors.Is(err, ErrRevisionGone) && restarts < maxRestarts {
			all, after, restarts = new(pb.DirectoryPage), "", restarts+1
			continue
		}
		if err != nil {
			return nil, err
		}
		page := outcome.GetDirectory()
		all.Entries, all.Revision = append(all.Entries, page.GetEntries()...), page.GetRevision()
		if !page.GetMore() || len(page.Entries) == 0 {
			return &pb.Outcome{Outcome: &pb.Outcome_Directory{Directory: all}}, nil
		}
		after = page.Entries[len(page.Entries)-1].Name
	}
}

// Set creates a file or replaces its contents, which may have up to 256 KiB.
func (c *Client) Set(ctx context.Context, path string, contents []byte, options ...SetOption) (Result, error) {
	outcome, err := c.do(ctx, "set", path, newSet(path, contents, options))
	return resultOf(outcome), err
}

// Mkdir creates a directory in an existing one.
func (c *Client) Mkdir(ctx context.Context, path string) error {
	_, err := c.do(ctx, "mkdir", path, &pb.CreateDirectory{Path: path})
	return err
}

// MkdirAll creates a directory and those above it, unless they exist.
func (c *Client) MkdirAll(ctx context.Context, path string) error {
	_, err := c.do(ctx, "mkdir", path, &pb.CreateDirectory{Path: path, Parents: true})
	return err
}

// Delete deletes a file, a counter or an empty directory.
func (c *Client) Delete(ctx context.Context, path string, condition ...Condition) error {
	_, err := c.do(ctx, "delete", path, &pb.Delete{Path: path, IfGeneration: requiredGeneration(condition)})
	return err
}

// DeleteTree deletes a node and everything below it in one step.
func (c *Client) DeleteTree(ctx context.Context, path string) error {
	_, err := c.do(ctx, "delete tree", path, &pb.DeleteTree{Path: path})
	return err
}

// SetACL sets the ACL names of a node. A condition refers to the node's ACLGeneration.
func (c *Client) SetACL(ctx context.Context, path string, acl ACL, condition ...Condition) error {
	_, err := c.do(ctx, "set ACL of", path, newSetACL(path, acl, condition))
	return err
}
