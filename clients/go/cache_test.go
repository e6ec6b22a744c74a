package bramah_test

import (
	"fmt"
	"testing"

	"bramah.example/bramah"
	. "bramah.example/bramah/internal/check"
)

func TestCachedReadsHitAndAreNeverStale(t *testing.T) {
	ctx, writer, dir := setUp(t)
	cache := Must(cell.Client(t).Cache(ctx, "/ls/local"+dir))
	for round := range 3 {
		next := fmt.Sprint(dir, "/", round)
		Equal(t, Must(cache.Exists(ctx, next)), false)
		Must(writer.Txn().Then(bramah.OpSet(dir+"/f", []byte{byte(round)}), bramah.OpAdd(dir+"/n", 1), bramah.OpMkdir(next)).Commit(ctx))
		Eventually(t, func() bool {
			misses := cache.Usage().Misses
			file := Must(cache.Get(ctx, dir+"/f"))
			Equal(t, file.Contents, []byte{byte(round)})
			file.Contents[0] = 99 // This must not reach the next reader.
			Equal(t, Must(cache.Value(ctx, dir+"/n")), int64(round+1))
			Equal(t, Must(cache.Stat(ctx, next)).Kind, bramah.KindDirectory)
			Equal(t, len(Must(cache.List(ctx, dir))), round+3)
			Is(t, Err(cache.Get(ctx, dir+"/missing")), bramah.ErrNotFound)
			return cache.Usage().Misses == misses
		})
	}
	Is(t, Err(cache.Get(ctx, dir+"0/f")), bramah.ErrInvalidArgument)

	cache.Close()
	Equal(t, cache.Usage().Paths, 0)
	Is(t, Err(cache.Get(ctx, dir+"/f")), bramah.ErrClosed)
}

func BenchmarkCachedGet(b *testing.B) {
	ctx, client := b.Context(), cell.Client(b)
	Must(client.Set(ctx, "/benchmark", make([]byte, 100)))
	cache := Must(client.Cache(ctx, "/benchmark"))
	b.ReportAllocs()
	for b.Loop() {
		Must(cache.Get(ctx, "/benchmark"))
	}
}
