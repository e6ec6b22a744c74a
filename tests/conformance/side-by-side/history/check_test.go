package main

import (
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

func TestOnlyALinearizableHistoryPasses(t *testing.T) {
	at := func(second int64) time.Time { return time.Unix(second, 0) }
	events := []*mvccpb.Event{{Kv: &mvccpb.KeyValue{Key: []byte("k"), Value: []byte("a"), ModRevision: 2}}}
	write := call{kind: put, key: "k", value: "a", began: at(1), ended: at(3), revision: 2, wrote: true}
	for name, second := range map[string]call{
		"":              {kind: read, began: at(2), ended: at(4), revision: 1, found: state{}},
		"a stale read":  {kind: read, began: at(4), ended: at(5), revision: 1, found: state{}},
		"a wrong read":  {kind: read, began: at(4), ended: at(5), revision: 2, found: state{}},
		"a lost write":  {kind: put, key: "k", value: "b", began: at(4), ended: at(5), revision: 3, wrote: true},
		"a missed swap": {kind: swap, key: "k", value: "b", expected: 2, began: at(4), ended: at(5), revision: 2},
	} {
		if err := check([]call{write, second}, events); (err == nil) != (name == "") {
			t.Errorf("%q: %v", name, err)
		}
	}
}
