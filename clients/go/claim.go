package bramah

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"bramah.example/bramah/internal/cells"
	"bramah.example/bramah/internal/pb"
	"bramah.example/bramah/internal/session"
)

var (
	errRemoved  = fmt.Errorf("%w: somebody deleted the file", ErrLost)
	errReplaced = fmt.Errorf("%w: another client took over the file", ErrLost)
)

// claim is a client's ownership of an ephemeral file, by the conventions in docs/protocol.md.
// It is not safe for concurrent use.
type claim struct {
	router       *cells.Router
	path         string
	registration bool
	mustCreate   bool // The first file must be a new one.

	handle               *session.Handle // It is nil while the client does not have the file.
	instance, generation uint64          // Of the last own write. They are 0 before the first.
	contents             []byte
	unconfirmed          [][]byte // The contents of own writes since then that may have happened.
}

// ensure checks that the file is still the client's own, and creates it if the client has none.
func (c *claim) ensure(ctx context.Context) error {
	if c.handle != nil {
		err := c.verify(ctx)
		if c.handle != nil || c.isFinal(err) {
			return err
		}
	}
	const attempts = 8
	for attempt := 1; ; attempt++ {
		err := c.create(ctx)
		code := session.Code(err)
		if code != pb.Failure_GENERATION_MISMATCH && code != pb.Failure_NODE_DELETED || attempt == attempts {
			return err
		}
	}
}

// isFinal reports whether the file must not be created again. This lets an operator deregister an instance.
func (c *claim) isFinal(err error) bool {
	return c.registration && (err == errRemoved || err == errReplaced)
}

// verify releases the handle if the file is no longer the client's own.
func (c *claim) verify(ctx context.Context) error {
	file, err := c.read(ctx)
	switch code := session.Code(err); {
	case err == nil && c.wroteLast(file):
		if file.Generation != c.generation {
			c.wrote(file.Generation, file.Contents)
		}
		return nil
	case err == nil && c.registration:
		return c.yield(ctx)
	case err == nil:
		err = errReplaced
	case code == pb.Failure_NODE_DELETED:
		err = errRemoved
	case code != pb.Failure_SESSION_EXPIRED && code != pb.Failure_UNKNOWN_HANDLE:
		return err
	}
	c.release()
	return err
}

// yield leaves a file that another client has written to that client. If the file vanishes with the handle, the writer was no successor.
func (c *claim) yield(ctx context.Context) error {
	_ = c.handle.Close(ctx) // If this fails, the file is still there.
	c.handle = nil
	if _, err := c.router.Do(ctx, &pb.GetStat{Path: c.path}); session.Code(err) == pb.Failure_NOT_FOUND {
		return nil
	}
	return errReplaced
}

func (c *claim) wroteLast(file File) bool {
	same := func(contents []byte) bool { return bytes.Equal(contents, file.Contents) }
	return file.Instance == c.instance && (file.Generation == c.generation || slices.ContainsFunc(c.unconfirmed, same))
}

func (c *claim) create(ctx context.Context) (err error) {
	creation := &pb.Creation{Kind: pb.Kind_KIND_FILE, Ephemeral: true, Parents: true, Contents: c.contents}
	creation.Must = c.mustCreate && c.generation == 0
	c.handle, err = c.router.Open(ctx, &pb.OpenNode{Path: c.path, Mode: &pb.Mode{Read: true, Write: true}, Create: creation})
	if err != nil {
		return err
	}
	if c.handle.Created {
		err = c.learnGeneration(ctx)
	} else {
		err = c.takeOver(ctx)
	}
	if err != nil {
		c.release()
	}
	return err
}

// learnGeneration reads a file that the client has just created. Its generation depends on the cell's past.
func (c *claim) learnGeneration(ctx context.Context) error {
	file, err := c.read(ctx)
	if err != nil {
		return err
	}
	if !bytes.Equal(file.Contents, c.contents) {
		file.Generation-- // A successor has written it already, which the next check reports.
	}
	c.wrote(file.Generation, c.contents)
	return nil
}

// takeOver takes any ephemeral file at first, so that a restarted process need not wait for its old session to expire.
// Later it takes only its own file, so that two live processes do not fight.
func (c *claim) takeOver(ctx context.Context) error {
	file, err := c.read(ctx)
	first := c.generation == 0
	own := c.wroteLast(file) || c.registration && bytes.Equal(file.Contents, c.contents)
	switch {
	case err != nil:
		return err
	case file.Ephemeral && (first || own):
		return c.write(ctx, file.Generation, c.contents)
	case first:
		return session.Errorf(pb.Failure_ALREADY_EXISTS, "a permanent file has this name; delete it, or choose another name")
	}
	return errReplaced
}

func (c *claim) read(ctx context.Context) (File, error) {
	verb := &pb.ReadOnHandle_Contents{Contents: &pb.GetContents{}}
	outcome, err := c.handle.Do(ctx, &pb.ReadOnHandle{Handle: c.handle.ID, Verb: verb})
	return fileOf(outcome), err
}

func (c *claim) write(ctx context.Context, ifGeneration uint64, contents []byte) error {
	const maxUnconfirmed = 64
	verb := &pb.OnHandle_SetContents{SetContents: &pb.SetContents{Contents: contents, IfGeneration: &ifGeneration}}
	outcome, err := c.handle.Do(ctx, &pb.OnHandle{Handle: c.handle.ID, Verb: verb})
	if err == nil {
		c.wrote(outcome.GetWritten().Generation, contents)
	} else if failure, ok := errors.AsType[*session.Error](err); ok && failure.MayHaveBeenDone {
		c.unconfirmed = append(c.unconfirmed[max(0, len(c.unconfirmed)-maxUnconfirmed):], contents)
	}
	return err
}

func (c *claim) wrote(generation uint64, contents []byte) {
	c.instance, c.generation, c.contents, c.unconfirmed = c.handle.Instance, generation, contents, nil
}

func (c *claim) release() {
	c.handle.Discard()
	c.handle = nil
}

// remove deletes the file if it is still the client's own. Closing alone would leave it to a dead predecessor's handle.
func (c *claim) remove(ctx context.Context) error {
	if c.handle == nil {
		return nil
	}
	defer c.release()
	verb := &pb.OnHandle_Delete{Delete: &pb.Delete{IfGeneration: &c.generation}}
	_, err := c.handle.Do(ctx, &pb.OnHandle{Handle: c.handle.ID, Verb: verb})
	switch session.Code(err) {
	case pb.Failure_GENERATION_MISMATCH, pb.Failure_NODE_DELETED, pb.Failure_UNKNOWN_HANDLE, pb.Failure_SESSION_EXPIRED:
		return nil
	}
	return ignore(err, ErrClosed)
}
