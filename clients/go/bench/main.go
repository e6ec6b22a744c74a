// Bench measures Bramah's Go client on a cell, or etcd's Go client on an etcd cluster, and prints one line of JSON.
// "cargo xtask bench" starts the servers and runs it.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

type settings struct {
	system, workload          string
	addresses                 []string
	clients, keys, valueBytes int
	seconds, warmup           float64
}

// cached is false for etcd, whose client has no cache by default.
func (s settings) cached() bool { return s.system == "bramah" && s.workload == "cached-read" }

type report struct {
	Operations int                `json:"operations"`
	PerSecond  float64            `json:"operations_per_second"`
	Errors     int                `json:"errors"`
	LatencyUs  map[string]float64 `json:"latency_us"`
	CPUSeconds float64            `json:"generator_cpu_seconds"`
}

func main() {
	var s settings
	addresses := flag.String("addresses", "", "client addresses, separated by commas")
	flag.StringVar(&s.system, "system", "bramah", "bramah or etcd")
	flag.StringVar(&s.workload, "workload", "write", "write, read or cached-read")
	flag.IntVar(&s.clients, "clients", 256, "goroutines, each with one operation at a time")
	flag.IntVar(&s.keys, "keys", 1000, "number of keys")
	flag.IntVar(&s.valueBytes, "value-bytes", 100, "size of a value")
	flag.Float64Var(&s.seconds, "seconds", 10, "duration of the measurement")
	flag.Float64Var(&s.warmup, "warmup", 2, "seconds of load before the measurement")
	flag.Parse()
	s.addresses = strings.Split(*addresses, ",")
	if *addresses == "" || s.clients < 1 || s.keys < 1 || s.valueBytes < 0 || s.seconds <= 0 {
		log.Fatal("give -addresses, and positive numbers; see -help")
	}
	if err := run(s); err != nil {
		log.Fatal(err)
	}
}

func run(s settings) error {
	ctx, cancel := context.WithTimeout(context.Background(), duration(s.warmup+s.seconds)+2*time.Minute)
	defer cancel()
	target, err := connect(ctx, s)
	if err != nil {
		return err
	}
	defer target.Close()
	l := load{clients: s.clients, batch: 1}
	l.do = map[string]operation{"write": target.write, "read": target.read, "cached-read": target.read}[s.workload]
	if l.do == nil {
		return fmt.Errorf("-workload is write, read or cached-read, not %q", s.workload)
	}
	if s.cached() {
		l.batch = 100
	}
	for i := range s.keys {
		l.keys = append(l.keys, fmt.Sprintf("%s/%08d", root, i))
	}
	// Each key is created, and used once, before the clock starts.
	if err := errors.Join(l.forEachKey(ctx, target.write), l.forEachKey(ctx, l.do)); err != nil {
		return err
	}
	l.measure(ctx, duration(s.warmup))
	return json.NewEncoder(os.Stdout).Encode(l.measure(ctx, duration(s.seconds)))
}

type load struct {
	do      operation
	keys    []string
	clients int
	batch   int // Operations per latency sample. A cache hit is too short to time on its own.
}

func (l load) forEachKey(ctx context.Context, do operation) error {
	errs := make([]error, 64)
	parallel(len(errs), func(worker int) {
		for i := worker; i < len(l.keys) && errs[worker] == nil; i += len(errs) {
			errs[worker] = do(ctx, l.keys[i])
		}
	})
	return cmp.Or(errs...)
}

func (l load) measure(ctx context.Context, period time.Duration) report {
	samples, failures := make([][]time.Duration, l.clients), make([]int, l.clients)
	cpu, start := cpuSeconds(), time.Now()
	parallel(l.clients, func(worker int) {
		samples[worker], failures[worker] = l.work(ctx, worker*len(l.keys)/l.clients, start.Add(period))
	})
	elapsed, r := time.Since(start), report{CPUSeconds: cpuSeconds() - cpu}
	for _, count := range failures {
		r.Errors += count
	}
	all := slices.Concat(samples...)
	slices.Sort(all)
	r.Operations = len(all)*l.batch - r.Errors
	r.PerSecond = float64(r.Operations) / elapsed.Seconds()
	if len(all) > 0 {
		percentile := func(p int) float64 { return float64(all[len(all)*p/100]) / float64(l.batch) / 1000 }
		r.LatencyUs = map[string]float64{"p50": percentile(50), "p99": percentile(99)}
	}
	return r
}

func (l load) work(ctx context.Context, key int, end time.Time) (samples []time.Duration, failures int) {
	// Goroutines that shared one context would contend for its lock.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for start := time.Now(); start.Before(end); start = time.Now() {
		for range l.batch {
			key = (key + 1) % len(l.keys)
			if err := l.do(ctx, l.keys[key]); err != nil {
				if failures++; failures == 1 {
					log.Print(err)
				}
			}
		}
		samples = append(samples, time.Since(start))
	}
	return samples, failures
}

func parallel(count int, work func(worker int)) {
	var workers sync.WaitGroup
	for worker := range count {
		workers.Go(func() { work(worker) })
	}
	workers.Wait()
}

func duration(seconds float64) time.Duration { return time.Duration(seconds * float64(time.Second)) }

func cpuSeconds() float64 {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		log.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano()).Seconds()
}
