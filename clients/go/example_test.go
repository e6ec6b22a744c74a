package bramah_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"bramah.example/bramah"
)

// A holder can pause during jeopardy, and continue if its session survives.
func ExampleLock_Revalidate() {
	ctx := context.Background()
	client, err := bramah.Connect(ctx, cell.Config())
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	lock, err := client.Lock(ctx, "/jobs/report")
	if err != nil {
		log.Fatal(err)
	}
	defer lock.Unlock(ctx)
	for page := range 2 {
		if err := lock.Revalidate(ctx); err != nil {
			log.Fatal(err) // The lock is lost.
		}
		fmt.Println("writing page", page)
	}
	// Output:
	// writing page 0
	// writing page 1
}

func ExampleFence() {
	var fence bramah.Fence
	for _, header := range []string{"/jobs/backup#x12.4", "/jobs/backup#x12.3"} {
		sequencer, err := bramah.ParseSequencer(header)
		if err == nil {
			err = fence.Do(sequencer, func() error { return nil /* Write to the resource here. */ })
		}
		fmt.Println(sequencer, "is stale:", errors.Is(err, bramah.ErrStaleSequencer))
	}
	// Output:
	// /jobs/backup#x12.4 is stale: false
	// /jobs/backup#x12.3 is stale: true
}
