package main

import (
	_ "embed"
	"strings"
	"testing"

	"bramah.example/bramah"
	"bramah.example/bramah/bramahtest"
	. "bramah.example/bramah/internal/check"
)

//go:embed main.go
var source string

func TestServiceHasFewerThanFiftyLines(t *testing.T) {
	if lines := strings.Count(source, "\n"); lines >= 50 {
		t.Errorf("main.go has %d lines", lines)
	}
}

func TestServicePublishesWhileItLeads(t *testing.T) {
	cell, ctx := bramahtest.Start(t), Context(t)
	client := cell.Client(t)
	election := client.Election("/shop/leader")
	predecessor := Must(election.Campaign(ctx, "shop-0"))
	stopped := Async(func() (any, error) { return nil, run(ctx, cell.Config(), "shop-1") })

	Until(t, client.WatchService(ctx, "shop"), func(all []bramah.Instance) bool { return len(all) == 1 })
	Equal(t, Must(client.Exists(ctx, "/shop/published")), false)
	OK(t, predecessor.Resign(ctx))
	for _, colour := range []string{"red", "green"} {
		Must(client.Set(ctx, "/shop/settings", []byte(colour)))
		Until(t, client.WatchFile(ctx, "/shop/published"), func(f bramah.File) bool { return string(f.Contents) == colour })
	}
	Equal(t, Must(election.Leader(ctx)).Value, "shop-1")

	OK(t, client.Delete(ctx, "/shop/leader"))
	Is(t, Err(stopped()), bramah.ErrLost)
	Until(t, client.WatchService(ctx, "shop"), func(all []bramah.Instance) bool { return len(all) == 0 })
}
