package bramah_test

import (
	"context"
	"fmt"
	"iter"
	"strings"
	"testing"

	"bramah.example/bramah"
	. "bramah.example/bramah/internal/check"
)

func TestAWatchContinuesInANewLoopAndANewSession(t *testing.T) {
	ctx, client, dir := setUp(t)
	watch := Must(client.Watch(ctx, dir, bramah.Subtree()))
	Must(client.Txn().Then(bramah.OpSet(dir+"/a", nil), bramah.OpSet(dir+"/b", nil)).Commit(ctx))
	expire(t, client)
	OK(t, client.Delete(ctx, dir+"/a"))
	replay := Must(client.Watch(ctx, dir, bramah.Subtree(), bramah.AfterRevision(watch.Revision())))
	for _, w := range []*bramah.Watch{watch, replay} {
		for _, want := range []string{"created/a", "created/b", "deleted/a"} {
			event := Until(t, w.Events(), func(e bramah.Event) bool { return e.Path != dir })
			Equal(t, string(event.Kind)+strings.TrimPrefix(event.Path, dir), want)
		}
		go w.Close()
		for event, err := range w.Events() {
			t.Fatalf("unexpected %v, %v", event, err)
		}
	}
}

func TestWatchFile(t *testing.T) {
	ctx, client, dir := setUp(t)
	next := pull(t, client.WatchFile(ctx, dir+"/f"))
	Equal(t, next().Exists(), false)
	for _, contents := range []string{"", "two"} {
		Must(client.Set(ctx, dir+"/f", []byte(contents)))
		file := next()
		Equal(t, file.Exists() && string(file.Contents) == contents, true)
	}
	OK(t, client.Delete(ctx, dir+"/f"))
	Equal(t, next().Exists(), false)
	Is(t, finalError(client.WatchFile(ctx, dir)), bramah.ErrWrongKind)
}

func finalError[T any](values iter.Seq2[T, error]) (err error) {
	for _, err = range values {
	}
	return err
}

func TestASmallBufferLosesNoEvent(t *testing.T) {
	ctx, client, dir := setUp(t)
	_, revision, err := client.ListWithRevision(ctx, dir)
	OK(t, err)
	txn := client.Txn()
	for i := range 10 {
		txn = txn.Then(bramah.OpSet(fmt.Sprint(dir, "/", i), nil))
	}
	Must(txn.Commit(ctx))
	watch := Must(client.Watch(ctx, dir, bramah.Subtree(), bramah.AfterRevision(revision), bramah.WithBuffer(3)))
	for i := range 10 {
		Equal(t, Must(watch.Next(ctx)).Path, fmt.Sprint(dir, "/", i))
	}
	Is(t, Err(watch.Next(cancelled())), context.Canceled)

	deleted := Must(client.Apply(ctx, bramah.OpDelete(dir+"/0")))
	Equal(t, <-watch.Channel(), bramah.Event{Kind: bramah.EventDeleted, Path: dir + "/0", Revision: deleted.Revision})
	OK(t, watch.Err())
	client.Close()
	for event := range watch.Channel() {
		t.Fatalf("unexpected %v", event)
	}
	Is(t, watch.Err(), bramah.ErrClosed)
}
