package session

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

const (
	// A replica is farther than another if its round trip is longer by more than a quarter and this time.
	distanceTolerance = 5 * time.Millisecond
	distanceSamples   = 3
	measureLimit      = 3 * time.Second

	firstSurvey        = 10 * time.Second
	longestSurveyPause = 10 * time.Minute
)

// distances has the shortest round trip ever seen to each address, because load only lengthens one.
type distances map[string]time.Duration

func (d distances) isFarther(address, other string) bool {
	theirs, known := d[other]
	return known && d[address] > theirs*5/4+distanceTolerance
}

// isBeside reports whether no other address can be nearer.
func (d distances) isBeside(address string) bool {
	own, known := d[address]
	return known && own <= distanceTolerance
}

// nearest returns those of the addresses that are no farther than any other.
func (d distances) nearest(addresses []string) []string {
	return slices.DeleteFunc(slices.Clone(addresses), func(address string) bool {
		return slices.ContainsFunc(addresses, func(other string) bool { return d.isFarther(address, other) })
	})
}

// checkDistance looks for a nearer replica, the more seldom the longer the stream has lasted.
func (k *Keeper) checkDistance(clock *clock) {
	r, s := &k.router, k.stream
	if s == nil || k.closed || len(r.addresses) < 2 || r.distances.isBeside(s.address) {
		return
	}
	pause := min(max(r.surveyedAt.Sub(s.openedAt), firstSurvey), longestSurveyPause)
	if clock.reached(s.openedAt.Add(firstSurvey)) && clock.reached(r.surveyedAt.Add(pause)) {
		r.surveyedAt = clock.now
		addresses := r.addresses
		k.tasks.Go(func() { k.survey(s, addresses) })
	}
}

func (k *Keeper) survey(s *stream, addresses []string) {
	if answered, isBeside := k.measure(s.address); !answered || isBeside {
		return
	}
	var all sync.WaitGroup
	reached := []string{s.address}
	for _, address := range slices.DeleteFunc(slices.Clone(addresses), func(a string) bool { return a == s.address }) {
		all.Go(func() {
			if answered, _ := k.measure(address); answered {
				k.mu.Lock()
				defer k.mu.Unlock()
				reached = append(reached, address)
			}
		})
	}
	all.Wait()
	k.mu.Lock()
	defer k.mu.Unlock()
	nearest := k.router.distances.nearest(reached)
	if k.stream == s && !k.closed && k.session.ended == nil && len(k.router.attempts) == 0 && !slices.Contains(nearest, s.address) {
		k.dial(nearest[rand.N(len(nearest))])
	}
}

func (k *Keeper) measure(address string) (answered, isBeside bool) {
	ctx, cancel := context.WithTimeout(k.ctx, measureLimit)
	defer cancel()
	for sample := 0; sample < distanceSamples && !isBeside; sample++ {
		took, err := k.config.Dialer.RoundTrip(ctx, address)
		if err != nil {
			break
		}
		k.mu.Lock()
		if shortest, known := k.router.distances[address]; !known || took < shortest {
			k.router.distances[address] = took
		}
		k.mu.Unlock()
		answered, isBeside = true, took <= distanceTolerance
	}
	return answered, isBeside
}
