package bramah

import (
	"bytes"
	"context"
	"sync/atomic"

	"bramah.example/bramah/internal/cells"
	"bramah.example/bramah/internal/pb"
	"bramah.example/bramah/internal/session"
)

// Cache reads the nodes of a subtree from the client's memory. Its reads are linearizable like those of the [Client],
// because the cell delays each write until all caches have dropped what it changes. A hit takes no lock, and ignores
// its context. Results belong to the caller, who may modify them.
//
// A client that dies without [Client.Close] delays writes to the nodes that it cached for up to 5 s.
type Cache struct {
	client    *Client
	root      string
	cell, top string                         // The two halves of root: the cell that it names, if any, and the path there.
	keeper    atomic.Pointer[session.Keeper] // Of the cell that owns root.
	misses    atomic.Uint64
	closed    atomic.Bool
}

// Cache returns a cache for a node and everything below it. The subtree stays declared until the session ends.
// "Limits" in docs/caching.md says what happens when a session declares many of them.
// Nodes that a mount puts into another cell than path are read without the cache.
func (c *Client) Cache(ctx context.Context, path string) (*Cache, error) {
	cache := &Cache{client: c, root: c.canonical(path)}
	cache.cell, cache.top = cells.Split(cache.root)
	err := c.router.At(ctx, cache.root, func(ctx context.Context, k *session.Keeper, _ string) error {
		cache.keeper.Store(k)
		return k.Declare(ctx, cache.top)
	})
	if err != nil {
		return nil, wrap("cache", path, err)
	}
	return cache, nil
}

// Close drops the cached nodes, so that they use no memory and writes no longer wait for this client. Later reads fail
// with [ErrClosed]. Other caches of the same nodes read them from the cell again.
func (c *Cache) Close() {
	if !c.closed.Swap(true) {
		c.evict()
	}
}

func (c *Cache) evict() {
	c.keeper.Load().Evict(func(path string) bool { return cells.Within(c.top, path) })
}

// Get is like [Client.Get].
func (c *Cache) Get(ctx context.Context, path string) (File, error) {
	outcome, err := c.read(ctx, path, session.Contents)
	file := fileOf(outcome)
	file.Contents = bytes.Clone(file.Contents)
	return file, err
}

// Stat is like [Client.Stat].
func (c *Cache) Stat(ctx context.Context, path string) (Stat, error) {
	outcome, err := c.read(ctx, path, session.Stat)
	return statOf(outcome.GetStat()), err
}

// Exists is like [Client.Exists]. The absence of a node is cached too.
func (c *Cache) Exists(ctx context.Context, path string) (bool, error) {
	_, err := c.read(ctx, path, session.Stat)
	return err == nil, ignore(err, ErrNotFound)
}

// List is like [Client.List].
func (c *Cache) List(ctx context.Context, path string) ([]Entry, error) {
	outcome, err := c.read(ctx, path, session.Listing)
	return entriesOf(outcome), err
}

// Value is like [Counter.Get].
func (c *Cache) Value(ctx context.Context, path string) (int64, error) {
	outcome, err := c.read(ctx, path, session.Counter)
	return outcome.GetCounter().GetValue(), err
}

// CacheUsage describes the size and the effectiveness of caching.
type CacheUsage struct {
	Paths, Bytes int    // Of all caches of the client in this cell.
	Misses       uint64 // The reads of this cache that went to the cell.
}

// Usage returns the current figures.
func (c *Cache) Usage() CacheUsage {
	paths, size := c.keeper.Load().CacheUsage()
	return CacheUsage{paths, size, c.misses.Load()}
}

func (c *Cache) read(ctx context.Context, path string, view session.View) (*pb.Outcome, error) {
	path = c.client.canonical(path)
	cell, key := cells.Split(path)
	if cell != c.cell || !cells.Within(c.top, key) {
		return nil, wrap("read", path, invalid("this cache covers only %s; give a full path in that subtree", c.root))
	}
	if c.closed.Load() {
		return nil, wrap("read", path, ErrClosed)
	}
	if hit := c.keeper.Load().Cached(key, view); hit != nil {
		return hit.Outcome, hit.Err
	}
	return c.miss(ctx, path, key, view)
}

var readers = [...]func(*Client, context.Context, string) (*pb.Outcome, error){
	session.Contents: (*Client).readContents,
	session.Stat:     (*Client).readStat,
	session.Counter:  (*Client).readCounter,
	session.Listing:  (*Client).readDirectory,
}

func (c *Cache) miss(ctx context.Context, path, key string, view session.View) (*pb.Outcome, error) {
	if err := checkPath(path); err != nil {
		return nil, wrap("read", path, err)
	}
	c.misses.Add(1)
	ctx, cancel := c.client.keeper.WithTimeout(ctx)
	defer cancel()
	read := func() (*pb.Outcome, error) { return readers[view](c.client, ctx, path) }
	if !c.client.router.SameOwner(c.root, path) {
		return read()
	}
	var result session.Result
	err := c.client.router.At(ctx, c.root, func(ctx context.Context, k *session.Keeper, _ string) error {
		c.keeper.Store(k)
		result = k.Fill(ctx, c.top, key, view, read)
		return result.Err
	})
	if c.closed.Load() { // Close has overtaken this read.
		c.evict()
	}
	return result.Outcome, wrap("read", path, err)
}
