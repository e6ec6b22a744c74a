package bramah_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"bramah.example/bramah"
	. "bramah.example/bramah/internal/check"
)

func TestFiles(t *testing.T) {
	ctx, client, dir := setUp(t)
	path := dir + "/a/b"
	Is(t, Err(client.Set(ctx, path, nil)), bramah.ErrNotFound)
	written := Must(client.Set(ctx, path, []byte("one"), bramah.WithParents(), bramah.IfGeneration(0)))
	file := Must(client.Get(ctx, path))
	Equal(t, string(file.Contents), "one")
	Equal(t, written, bramah.Result{Revision: file.ModifiedRevision, Generation: file.Generation, Created: true})
	Equal(t, Must(client.Stat(ctx, path)), file.Stat)

	err := Err(client.Set(ctx, path, nil, bramah.IfGeneration(0)))
	Is(t, err, bramah.ErrGenerationMismatch)
	Equal(t, details(err).CurrentGeneration, written.Generation)
	Is(t, client.Delete(ctx, path, bramah.IfGeneration(written.Generation+1)), bramah.ErrGenerationMismatch)
	Is(t, client.Delete(ctx, dir), bramah.ErrNotEmpty)
	Is(t, Err(client.Get(ctx, dir)), bramah.ErrWrongKind)
	Is(t, client.Mkdir(ctx, dir), bramah.ErrAlreadyExists)
	OK(t, client.MkdirAll(ctx, dir))
	OK(t, client.SetACL(ctx, path, bramah.ACL{Read: "nobody"}))
	Is(t, Err(client.Exists(ctx, path)), bramah.ErrPermissionDenied)
	OK(t, client.DeleteTree(ctx, dir))
	Equal(t, Must(client.Exists(ctx, dir)), false)
}

func TestListJoinsPages(t *testing.T) {
	ctx, client, dir := setUp(t)
	for i := range 8 {
		txn := client.Txn()
		for j := range 128 {
			txn = txn.Then(bramah.OpMkdir(fmt.Sprintf("%s/%04d", dir, i*128+j)))
		}
		Must(txn.Commit(ctx))
	}
	entries := Must(client.List(ctx, dir))
	Equal(t, len(entries), 1024)
	Equal(t, entries[1023].Name, "1023")
	OK(t, client.DeleteTree(ctx, dir))
}

func TestCounters(t *testing.T) {
	ctx, client, dir := setUp(t)
	counter := client.Counter(dir + "/a/n")
	Is(t, Err(counter.Get(ctx)), bramah.ErrNotFound)
	OK(t, counter.Reset(ctx, 2))
	Equal(t, Must(counter.Add(ctx, 3)), 5)
	for _, delta := range []int64{-6, 1} {
		err := Err(counter.Add(ctx, delta, bramah.WithFloor(0), bramah.WithCeiling(5)))
		Is(t, err, bramah.ErrOutOfRange)
		Equal(t, details(err).CurrentValue, 5)
	}
	Is(t, counter.CompareAndSwap(ctx, 0, 9), bramah.ErrValueMismatch)
	OK(t, counter.CompareAndSwap(ctx, 5, 9))
	Equal(t, Must(counter.Get(ctx)), 9)
}

func TestTransactions(t *testing.T) {
	ctx, client, dir := setUp(t)
	n, f := dir+"/n", dir+"/d/f"
	once := client.Txn().If(bramah.Exists(dir), bramah.Absent(n), bramah.GenerationIs(f, 0)).
		Then(bramah.OpReset(n, 7), bramah.OpMkdirAll(dir+"/d/e"), bramah.OpSet(f, nil), bramah.OpSetACL(f, bramah.ACL{})).
		Else(bramah.OpAdd(n, 1))
	first, second := Must(once.Commit(ctx)), Must(once.Commit(ctx))
	Equal(t, []bool{first.Succeeded, first.Results[2].Created, second.Succeeded}, []bool{true, true, false})
	Equal(t, second.Results[0].Value, 8)

	_, err := client.Txn().If(bramah.CounterIs(n, bramah.Equal, 8)).Then(bramah.OpDeleteTree(dir+"/d"), bramah.OpDelete(f)).Commit(ctx)
	Is(t, err, bramah.ErrNotFound)
	Equal(t, details(err).TxnIndex, 1)
	Equal(t, Must(client.Exists(ctx, f)), true)
}

func TestBadInputFailsOnlyItsOwnCall(t *testing.T) {
	ctx, client, dir := setUp(t)
	cache, session := Must(client.Cache(ctx, dir)), client.Session().ID
	for _, path := range []string{"", "a", dir + "/", dir + "/../a", dir + "/\xff", dir + "/\n", "/ls/other/a", dir + strings.Repeat("/a", 65)} {
		Is(t, Err(client.Set(ctx, path, nil)), bramah.ErrInvalidArgument)
		Is(t, Err(client.Lock(ctx, path)), bramah.ErrInvalidArgument)
		Is(t, Err(client.Watch(ctx, path)), bramah.ErrInvalidArgument)
		Is(t, Err(client.Ephemeral(ctx, path, nil)), bramah.ErrInvalidArgument)
		Is(t, Err(cache.Get(ctx, path)), bramah.ErrInvalidArgument)
	}
	for _, size := range []int{256<<10 + 1, 5 << 20} {
		Is(t, Err(client.Set(ctx, dir+"/f", make([]byte, size))), bramah.ErrTooLarge)
	}
	Is(t, Err(client.Txn().If(bramah.Guard{}).Then(bramah.Op{}).Commit(ctx)), bramah.ErrInvalidArgument)
	Is(t, Err(client.Watch(ctx, dir, bramah.WithKinds("moved"))), bramah.ErrInvalidArgument)
	Is(t, Err(client.Lock(ctx, dir, bramah.WithLockDelay(-1))), bramah.ErrInvalidArgument)
	Is(t, Err(client.Set(cancelled(), dir+"/f", nil)), context.Canceled)
	Equal(t, Must(client.Set(ctx, dir+"/f", make([]byte, 256<<10))).Created, true)
	Equal(t, client.Session().ID, session)
	OK(t, client.DeleteTree(ctx, dir))
}

func TestApplyAndCountersReportRevisions(t *testing.T) {
	ctx, client, dir := setUp(t)
	added := Must(client.Apply(ctx, bramah.OpAdd(dir+"/n", 2)))
	value, revision, err := client.Counter(dir + "/n").GetWithRevision(ctx)
	OK(t, err)
	Equal(t, added, bramah.Result{Value: value, Revision: revision})
	Equal(t, revision, Must(client.Stat(ctx, dir+"/n")).ModifiedRevision)
	Is(t, Err(client.Apply(ctx, bramah.Op{})), bramah.ErrInvalidArgument)
}
