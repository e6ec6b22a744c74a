// Counter increments one counter from several clients at once. Each increment counts exactly once, even if you kill
// the cell's leader meanwhile. It uses the cell in BRAMAH_ADDRESSES, or that of "bramah dev".
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"slices"
	"sync"

	"bramah.example/bramah"
)

const clients = 4

func main() {
	each := flag.Int("each", 100, "increments per client")
	flag.Parse()
	value, err := run(context.Background(), bramah.ConfigFromEnv(), *each)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%d clients added %d each; /visits is now %d\n", clients, *each, value)
}

// run returns the highest value that any client saw.
func run(ctx context.Context, config bramah.Config, each int) (int64, error) {
	values, errs := make([]int64, clients), make([]error, clients)
	var workers sync.WaitGroup
	for i := range clients {
		workers.Go(func() { values[i], errs[i] = count(ctx, config, each) })
	}
	workers.Wait()
	return slices.Max(values), errors.Join(errs...)
}

func count(ctx context.Context, config bramah.Config, times int) (value int64, err error) {
	client, err := bramah.Connect(ctx, config)
	if err != nil {
		return 0, err
	}
	defer client.Close()
	for range times {
		if value, err = client.Counter("/visits").Add(ctx, 1); err != nil {
			return 0, err
		}
	}
	return value, nil
}
