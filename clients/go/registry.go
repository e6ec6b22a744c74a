package bramah

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"

	"bramah.example/bramah/internal/pb"
	"bramah.example/bramah/internal/session"
)

// While a file with this prefix and an ID exists, an operator has drained the instance.
const drainedPrefix = ".drained."

// Registration keeps an instance in the service registry. It is safe for concurrent use.
type Registration struct {
	id   string
	file *Ephemeral
}

func serviceDirectory(service string) (string, error) {
	return "/services/" + service, checkLabel("service name", service)
}

// Register adds an instance to a service until the registration or the client is closed, or the process dies. It
// replaces the registration of an earlier process with the same ID. If the session expires, the client registers the
// instance again. It does not do so if somebody else deregisters or replaces the instance.
func (c *Client) Register(ctx context.Context, service string, instance Instance) (*Registration, error) {
	directory, nameErr := serviceDirectory(service)
	contents, err := instance.encode()
	if err = cmp.Or(nameErr, err); err != nil {
		return nil, wrap("register", "", err)
	}
	path := directory + "/" + instance.ID
	file, err := c.startEphemeral(ctx, claim{router: c.router, path: path, contents: contents, registration: true})
	if err != nil {
		return nil, err
	}
	return &Registration{instance.ID, file}, nil
}

// Update replaces all fields of the instance, for example to drain it or to report its health. The ID cannot change.
func (r *Registration) Update(ctx context.Context, instance Instance) error {
	instance.ID = cmp.Or(instance.ID, r.id)
	contents, err := instance.encode()
	if instance.ID != r.id {
		err = invalid("the ID cannot change; register %q separately", instance.ID)
	}
	if err != nil {
		return wrap("update", r.file.claim.path, err)
	}
	return r.file.Update(ctx, contents)
}

// Done is closed when the registration has ended for good. Err then matches [ErrLost] or [ErrClosed].
func (r *Registration) Done() <-chan struct{} { return r.file.lifetime.Done() }

// Err returns nil if the instance is registered as far as the client knows, and otherwise the reason why it may not be.
func (r *Registration) Err() error { return r.file.Err() }

// Close deregisters the instance. See [Ephemeral.Close].
func (r *Registration) Close(ctx context.Context) error { return r.file.Close(ctx) }

// Lookup returns the instances of a service, sorted by ID, including those that are critical or draining.
// An unknown service has none. Files that are not valid instances are logged and skipped.
func (c *Client) Lookup(ctx context.Context, service string) ([]Instance, error) {
	directory, err := serviceDirectory(service)
	if err != nil {
		return nil, wrap("look up", "", err)
	}
	instances, err := c.readService(ctx, directory)
	return instances.sorted(), err
}

// WatchService yields what [Client.Lookup] returns, at first and after each change. It reads only the instances that
// changed. It yields nothing while the cell is unreachable, so the application keeps the last known instances.
func (c *Client) WatchService(ctx context.Context, service string) iter.Seq2[[]Instance, error] {
	return func(yield func([]Instance, error) bool) {
		directory, err := serviceDirectory(service)
		if err != nil {
			yield(nil, wrap("watch", "", err))
			return
		}
		read := func(known instanceSet, events []*pb.Event) (instanceSet, error) {
			return c.refreshService(ctx, directory, known, events)
		}
		equal := func(a, b instanceSet) bool { return reflect.DeepEqual(a, b) }
		for instances, err := range keepFollowing(ctx, c, directory, Subtree(), read, equal, func(error) {}) {
			if !yield(instances.sorted(), err) {
				return
			}
		}
	}
}

// instanceSet has the instances of a service by their IDs.
type instanceSet map[string]Instance

// sorted returns a deep copy, which the application may modify.
func (s instanceSet) sorted() (instances []Instance) {
	for _, id := range slices.Sorted(maps.Keys(s)) {
		instance := s[id]
		instance.Tags, instance.Metadata = slices.Clone(instance.Tags), maps.Clone(instance.Metadata)
		instances = append(instances, instance)
	}
	return instances
}

func (c *Client) readService(ctx context.Context, directory string) (instanceSet, error) {
	entries, err := c.List(ctx, directory)
	if ignore(err, ErrNotFound) != nil {
		return nil, err
	}
	var ids []string
	names := map[string]bool{}
	for _, entry := range entries {
		ids, names[entry.Name] = append(ids, entry.Name), true
	}
	return c.readInstances(ctx, directory, ids, instanceSet{}, func(id string) bool { return names[drainedPrefix+id] })
}

func (c *Client) refreshService(ctx context.Context, directory string, known instanceSet, events []*pb.Event) (instanceSet, error) {
	var ids []string
	for _, event := range events {
		if event.Kind == session.Gap || event.Path == directory {
			return c.readService(ctx, directory)
		}
		ids = append(ids, strings.TrimPrefix(strings.TrimPrefix(event.Path, directory+"/"), drainedPrefix))
	}
	slices.Sort(ids)
	return c.readInstances(ctx, directory, slices.Compact(ids), maps.Clone(known), func(string) bool { return true })
}

// readInstances updates the set with the named files. It reads them concurrently, so that they share messages.
func (c *Client) readInstances(ctx context.Context, directory string, ids []string, set instanceSet,
	mayBeDrained func(id string) bool) (instanceSet, error) {
	const concurrency = 128
	for batch := range slices.Chunk(ids, concurrency) {
		found, errs := make([]*Instance, len(batch)), make([]error, len(batch))
		var reads sync.WaitGroup
		for i, id := range batch {
			reads.Go(func() { found[i], errs[i] = c.readInstance(ctx, directory, id, mayBeDrained(id)) })
		}
		reads.Wait()
		if err := cmp.Or(errs...); err != nil {
			return nil, err
		}
		for i, id := range batch {
			if delete(set, id); found[i] != nil {
				set[id] = *found[i]
			}
		}
	}
	return set, nil
}

// readInstance returns nil if there is no usable instance with this ID.
func (c *Client) readInstance(ctx context.Context, directory, id string, mayBeDrained bool) (*Instance, error) {
	if !instanceID.MatchString(id) {
		return nil, nil
	}
	file, err := c.Get(ctx, directory+"/"+id)
	if errors.Is(err, ErrNotFound) || errors.Is(err, ErrWrongKind) || errors.Is(err, ErrPermissionDenied) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	instance, err := decodeInstance(id, file.Contents)
	if err != nil {
		c.logger.WarnContext(ctx, "bramah: skipping an invalid instance", "path", directory+"/"+id, "reason", err)
		return nil, nil
	}
	if mayBeDrained {
		_, err = c.Stat(ctx, directory+"/"+drainedPrefix+id)
		if err == nil {
			instance.Weight, instance.Draining = 0, true
		} else if !errors.Is(err, ErrNotFound) && !errors.Is(err, ErrPermissionDenied) {
			return nil, err
		}
	}
	return &instance, nil
}
