package bramah_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"bramah.example/bramah"
	"bramah.example/bramah/bramahtest"
	. "bramah.example/bramah/internal/check"
)

func TestAGapInATokenOrARightIsAnOutage(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	cell := bramahtest.Start(t, bramahtest.Closed())
	admin := func(words ...string) string {
		return commandIn(t, cell, append([]string{"--token-file", cell.Config().TokenFile}, words...)...)
	}
	grant := func() string { return cell.Grant(t, "shop", "--directory=/shop") }
	await := func(what string, holds func() bool) {
		for deadline := time.Now().Add(time.Minute); !holds(); time.Sleep(20 * time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatal("not within a minute:", what)
			}
		}
	}
	token := grant()
	admin("set", "/shop/config", "old")
	config := cell.Config()
	// The lock of a refused session passes on when its lease has run out.
	config.TokenFile, config.Lease = token, 5*time.Second
	client := Must(bramah.Connect(ctx, config))
	defer client.Close()

	var leads atomic.Bool
	lead := func(ctx context.Context, _ *bramah.Leadership) error {
		leads.Store(true)
		<-ctx.Done()
		leads.Store(false)
		return nil
	}
	Equal(t, errors.Is(client.Election("/other").Run(ctx, "a", lead), bramah.ErrPermissionDenied), true)
	go func() { _ = client.Election("/shop/leader").Run(ctx, "a", lead) }()
	file := Must(client.FollowFile(ctx, "/shop/config"))
	await("leading", leads.Load)

	cell.ExpireToken(t, "shop")
	await("the refusal", func() bool { return !leads.Load() && errors.Is(file.Refusal(), bramah.ErrUnauthenticated) })
	admin("set", "/shop/config", "new")
	grant()
	await("the recovery", func() bool {
		return leads.Load() && string(file.Current().Contents) == "new" && file.Refusal() == nil
	})

	admin("acl", "revoke", "shop")
	await("the denial", func() bool { return !leads.Load() && strings.Contains(admin("acl", "audit", "shop"), "/shop/leader") })
	grant()
	await("leading again", leads.Load)
	Equal(t, file.Err(), nil)
}
