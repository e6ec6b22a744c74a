// Revisions name the order of all calls, so no search is needed. The events give the state at each revision. Each answer must
// fit that state, and the revisions must agree with the order in which calls ended and began.

package main

import (
	"fmt"
	"maps"
	"slices"
	"sort"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

type kind int

const (
	read kind = iota
	put
	remove
	swap
	kinds
)

type entry struct {
	value    string
	revision int64
}

type state map[string]entry

type call struct {
	kind kind
	// No two calls have the same value.
	key, value string
	// The revision that a swap demands.
	expected     int64
	began, ended time.Time
	revision     int64
	wrote        bool
	found        state
}

func entryOf(kv *mvccpb.KeyValue) entry { return entry{string(kv.GetValue()), kv.GetModRevision()} }

func check(calls []call, events []*mvccpb.Event) error {
	// The state before each event, and after the last.
	states := []state{{}}
	for i, event := range events {
		next, key := maps.Clone(states[i]), string(event.Kv.Key)
		if entryOf(event.PrevKv) != next[key] || (i > 0 && event.Kv.ModRevision <= events[i-1].Kv.ModRevision) {
			return fmt.Errorf("the watch has a gap or a repetition before %v", event)
		}
		if delete(next, key); event.Type == mvccpb.PUT {
			next[key] = entryOf(event.Kv)
		}
		states = append(states, next)
	}
	if err := checkAuthors(calls, events); err != nil {
		return err
	}
	answered := slices.DeleteFunc(slices.Clone(calls), func(one call) bool { return one.revision == 0 })
	if len(answered) == 0 {
		return fmt.Errorf("no call was answered")
	}
	for _, one := range answered {
		after := sort.Search(len(events), func(i int) bool { return events[i].Kv.ModRevision > one.revision })
		if !one.fits(states[max(after-1, 0)], states[after], events[:after]) {
			return fmt.Errorf("%+v does not fit the state %v", one, states[after])
		}
	}
	return checkOrder(answered)
}

func (c call) fits(before, after state, events []*mvccpb.Event) bool {
	_, exists := after[c.key]
	switch {
	case c.kind == read:
		return maps.Equal(c.found, after)
	case !c.wrote:
		return c.kind == remove && !exists || c.kind == swap && after[c.key].revision != c.expected
	case len(events) == 0:
		return false
	}
	last := events[len(events)-1].Kv
	isOwn := last.ModRevision == c.revision && string(last.Key) == c.key
	if c.kind == remove {
		return isOwn && !exists
	}
	return isOwn && after[c.key].value == c.value && (c.kind == put || before[c.key].revision == c.expected)
}

// checkAuthors finds a put that was done twice, or although its caller was told otherwise.
func checkAuthors(calls []call, events []*mvccpb.Event) error {
	allowed := map[string]bool{}
	for _, one := range calls {
		allowed[one.value] = (one.kind == put || one.kind == swap) && (one.wrote || one.revision == 0)
	}
	for _, event := range events {
		if value := string(event.Kv.Value); event.Type == mvccpb.PUT {
			if !allowed[value] {
				return fmt.Errorf("no call explains %v", event)
			}
			delete(allowed, value)
		}
	}
	return nil
}

func checkOrder(calls []call) error {
	ended := slices.SortedFunc(slices.Values(calls), func(a, b call) int { return a.ended.Compare(b.ended) })
	slices.SortFunc(calls, func(a, b call) int { return a.began.Compare(b.began) })
	var newest int64
	for _, one := range calls {
		for ; len(ended) > 0 && ended[0].ended.Before(one.began); ended = ended[1:] {
			newest = max(newest, ended[0].revision)
		}
		if one.revision < newest || one.wrote && one.revision == newest {
			return fmt.Errorf("%+v began after a call had seen revision %d", one, newest)
		}
	}
	return nil
}
