package bramah

import (
	"context"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"bramah.example/bramah/internal/pb"
)

const (
	candidates  = 32 // Among how many of the oldest free items the workers spread out, besides one for each busy worker.
	largestPage = 10_000
)

// parseDelay reads the name of a file in "delays". A name without a time counts as a delay that is over.
func parseDelay(file string) (item string, end time.Time) {
	item, number, _ := strings.Cut(file, "-")
	milliseconds, _ := strconv.ParseInt(number, 10, 64)
	return item, time.UnixMilli(milliseconds)
}

// candidates returns the free items in the order in which to try them, and when the next delay ends.
func (q WorkQueue) candidates(ctx context.Context) (names []string, nextDue time.Time, err error) {
	directories, err := q.queue.client.List(ctx, q.queue.path)
	unlessEmpty := func(directory string, count int) (files []string) {
		if err == nil && slices.ContainsFunc(directories, func(e Entry) bool { return e.Name == directory && e.Children > 0 }) {
			files, err = q.files(ctx, directory, "", count)
		}
		return files
	}
	claims := unlessEmpty("claims", math.MaxInt)
	busy := map[string]bool{}
	for _, name := range claims {
		busy[name] = true
	}
	due := map[string]string{}
	for _, file := range unlessEmpty("delays", math.MaxInt) {
		item, end := parseDelay(file)
		if time.Until(end) <= 0 {
			due[item] = file
			continue
		}
		busy[item] = true
		if nextDue.IsZero() || end.Before(nextDue) {
			nextDue = end
		}
	}
	names = unlessEmpty("items", len(busy)+len(claims)+candidates)
	// A worker without delays leaves that of a finished item behind.
	for item, file := range due {
		if _, listed := slices.BinarySearch(names, item); !listed && err == nil {
			err = q.deleteDelay(ctx, file)
			break
		}
	}
	names = slices.DeleteFunc(names, func(name string) bool { return busy[name] })
	if err != nil || len(names) == 0 {
		return nil, nextDue, ignore(err, ErrNotFound)
	}
	others := names[1:]
	rand.Shuffle(len(others), func(a, b int) { others[a], others[b] = others[b], others[a] })
	return names, nextDue, nil
}

// endDelay deletes the delay of an item if that is over, and reports whether the item is due.
func (q WorkQueue) endDelay(ctx context.Context, name string) (bool, error) {
	next, err := q.files(ctx, "delays", name, 1)
	if len(next) > 0 {
		if item, end := parseDelay(next[0]); item == name && time.Until(end) > 0 {
			return false, nil
		} else if item == name {
			err = q.deleteDelay(ctx, next[0])
		}
	}
	return err == nil, err
}

func (q WorkQueue) deleteDelay(ctx context.Context, file string) error {
	return ignore(q.queue.client.Delete(ctx, q.queue.path+"/delays/"+file), ErrNotFound)
}

// files returns the names of up to count files of a directory, which may be missing.
func (q WorkQueue) files(ctx context.Context, directory, after string, count int) (names []string, err error) {
	path := q.queue.path + "/" + directory
	for {
		read := &pb.ReadDirectory{Path: path, After: after, Limit: uint32(min(count-len(names), largestPage))}
		outcome, err := q.queue.client.do(ctx, "list", path, read)
		for _, entry := range outcome.GetDirectory().GetEntries() {
			after = entry.Name
			if entry.GetStat().GetKind() == pb.Kind_KIND_FILE {
				names = append(names, entry.Name)
			}
		}
		if !outcome.GetDirectory().GetMore() || len(names) >= count {
			return names, ignore(err, ErrNotFound)
		}
	}
}
