// Service registers itself and campaigns. The leader publishes each version of its settings under a fenced lock.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"

	"bramah.example/bramah"
)

func main() {
	log.Fatal(run(context.Background(), bramah.ConfigFromEnv(), fmt.Sprint("shop-", os.Getpid())))
}

func run(ctx context.Context, config bramah.Config, id string) error {
	client, err := bramah.Connect(ctx, config)
	if err != nil {
		return err
	}
	defer client.Close() // This also deregisters, resigns and unlocks.
	if _, err := client.Register(ctx, "shop", bramah.Instance{ID: id, Address: "127.0.0.1", Port: 8080}); err != nil {
		return err
	}
	leadership, err := client.Election("/shop/leader").Campaign(ctx, id)
	if err != nil {
		return err
	}
	leading := leadership.Context() // It ends when the leadership cannot be trusted.
	for settings, err := range client.WatchFile(leading, "/shop/settings") {
		if err != nil {
			return err
		}
		lock, err := client.Lock(leading, "/shop/published")
		if err != nil {
			return err
		}
		publish := bramah.OpSet("/shop/published", settings.Contents)
		result, err := client.Txn().If(bramah.Held(lock.Sequencer())).Then(publish).Commit(lock.Context())
		if err := errors.Join(err, lock.Unlock(ctx)); err != nil {
			return err
		}
		log.Printf("%s published %q: %v", id, settings.Contents, result.Succeeded)
	}
	return context.Cause(leading)
}
