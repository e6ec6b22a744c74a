package session

import (
	"container/list"
	"sync"
	"sync/atomic"

	"google.golang.org/protobuf/proto"
)

const (
	maxEntries = 50_000
	// An estimate of the memory that an entry, a result or a child in a listing needs beyond its encoded size.
	overheadBytes = 320
)

// entries holds the registered paths of an epoch. Only find and lookUp may be called without the Keeper's mutex.
type entries struct {
	byPath   sync.Map
	order    list.List
	bytes    int
	maxBytes int
	evicted  map[string]bool // The leader has not been told of these.
}

// entry is one registration of a path. Its address is the registration's identity.
type entry struct {
	results [viewCount]atomic.Pointer[Result]
	used    atomic.Bool
	path    string
	bytes   int
	place   *list.Element
}

func (s *entries) find(path string) *entry {
	value, _ := s.byPath.Load(path)
	e, _ := value.(*entry)
	return e
}

func (s *entries) lookUp(path string, view View) *Result {
	e := s.find(path)
	if e == nil {
		return nil
	}
	// Readers on different cores share the cache line as long as nobody writes to it.
	if !e.used.Load() {
		e.used.Store(true)
	}
	return e.results[view].Load()
}

func (s *entries) add(path string) {
	e := &entry{path: path}
	e.place = s.order.PushBack(e)
	s.byPath.Store(path, e)
	s.grow(e, overheadBytes+len(path))
}

// store keeps a result only if the registration that preceded the read still exists.
func (s *entries) store(e *entry, view View, result *Result) {
	size := proto.Size(result.Outcome) + overheadBytes*(1+len(result.Outcome.GetDirectory().GetEntries()))
	if s.find(e.path) == e && e.bytes+size <= s.maxBytes && e.results[view].CompareAndSwap(nil, result) {
		s.grow(e, size)
	}
}

func (s *entries) remove(path string) {
	if e := s.find(path); e != nil {
		s.byPath.Delete(path)
		s.order.Remove(e.place)
		s.bytes -= e.bytes
	}
}

func (s *entries) evict(path string) {
	s.remove(path)
	s.evicted[path] = true
}

// grow accounts for more memory, and evicts by the second-chance algorithm.
func (s *entries) grow(e *entry, bytes int) {
	e.bytes, s.bytes = e.bytes+bytes, s.bytes+bytes
	for chances := s.order.Len(); s.bytes > s.maxBytes || s.order.Len() > maxEntries; chances-- {
		oldest := s.order.Front().Value.(*entry)
		if chances > 0 && (oldest == e || oldest.used.Swap(false)) {
			s.order.MoveToBack(oldest.place)
			continue
		}
		s.evict(oldest.path)
	}
}
