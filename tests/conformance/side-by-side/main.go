// Command side-by-side sends the same random calls to etcd and to Bramah, and compares their answers.
//
// Both stores must be new. For each kind of call it prints a line that begins with PASS or FAIL.
package main

import (
	"flag"
	"fmt"
	"log"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
)

func main() {
	etcd := flag.String("etcd", "", "`address` of etcd")
	bramah := flag.String("bramah", "", "`address` of a replica")
	seed := flag.Uint64("seed", 1, "chooses the calls")
	calls := flag.Int("calls", 10000, "how many calls to send")
	auth := flag.Bool("auth", true, "spend the last quarter on users and roles")
	flag.BoolVar(&viaGateway, "gateway", true, "send some calls as JSON")
	flag.BoolVar(&withOlder, "etcd-3.5", false, "etcd has this version")
	flag.Parse()
	// Its gateway spells JSON differently.
	viaGateway = viaGateway && !withOlder
	log.SetFlags(0)
	if *etcd == "" || *bramah == "" {
		log.Fatal("-etcd and -bramah are needed")
	}

	p := newPair(connect("etcd", *etcd), connect("bramah", *bramah), rand.New(rand.NewPCG(*seed, 0)))
	withoutAuth := *calls
	if *auth {
		withoutAuth -= *calls / 4
	}
	for p.sent < withoutAuth && !p.diverged {
		p.step()
	}
	if !p.diverged {
		p.expiry()
		p.limits()
	}
	for *auth && p.sent < *calls && !p.diverged {
		p.authRound()
	}
	p.checkHistory()
	os.Exit(p.report())
}

// step makes one random call, or a few that belong together.
func (p *pair) step() {
	switch n := p.random.IntN(1000); {
	case n < 6:
		p.watches()
	case n < 10:
		p.compact(p.someRevision())
	case n < 30:
		p.hashKV()
	case n < 110:
		p.lease()
	case n < 150 && !withOlder:
		p.rangeStream()
	case n < 450:
		p.call("KV/Range", p.rangeRequest())
	default:
		p.write()
	}
}

// report returns the exit status.
func (p *pair) report() int {
	status := 0
	for _, kind := range slices.Sorted(maps.Keys(p.counts)) {
		if count := p.counts[kind]; count.different == 0 {
			fmt.Printf("PASS %s\n", kind)
		} else {
			fmt.Printf("FAIL %s: %d of %d answers differ\n", kind, count.different, count.all)
			status = 1
		}
	}
	if p.diverged {
		fmt.Printf("FAIL history: the stores differ after call %d, so the run ended there\n", p.sent)
		status = 1
	}
	fmt.Printf("NOTE %d calls, %d of which etcd refused; revision %d\n", p.sent, p.refused, p.revision)
	return status
}
