package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"bramah.example/bramah"
	"bramah.example/bramah/internal/session"
)

type driver struct {
	client       *bramah.Client
	lock         *bramah.Lock
	permit       *bramah.Permit
	delivery     *bramah.Delivery
	watch        *bramah.Watch
	cache        *bramah.Cache
	leadership   *bramah.Leadership
	registration *bramah.Registration
}

func (d *driver) perform(ctx context.Context, r request) (_ reply, err error) {
	switch r.Op {
	case "connect":
		err = d.connect(ctx, r)
	case "session":
		if status := d.client.Session(); status.State != bramah.SessionExpired {
			return reply{"session": status.ID}, nil
		}
		return reply{"session": 0}, nil
	case "increment":
		return d.increment(ctx, r)
	case "lock":
		if d.lock, err = d.client.Lock(ctx, r.Path); err == nil {
			return reply{"sequencer": d.lock.Sequencer()}, nil
		}
	case "held":
		return reply{"held": d.held()}, nil
	case "fenced_set":
		write := bramah.OpSet(r.Path, []byte(r.Value), bramah.WithParents())
		result, err := d.client.Txn().If(bramah.Held(d.lock.Sequencer())).Then(write).Commit(ctx)
		return reply{"held": result.Succeeded}, err
	case "unlock":
		err = d.lock.Unlock(ctx)
	case "lost":
		return d.lost(ctx)
	case "acquire_permit":
		if d.permit, err = d.client.Semaphore(r.Path, r.Permits).Acquire(ctx); err == nil {
			return reply{"sequencer": d.permit.Sequencer()}, nil
		}
	case "try_permit":
		return d.tryPermit(ctx, r)
	case "release_permit":
		err = d.permit.Release(ctx)
	case "put":
		number, err := d.client.Queue(r.Path).Put(ctx, []byte(r.Value))
		return reply{"number": number}, err
	case "take":
		item, err := d.client.Queue(r.Path).Take(ctx)
		return reply{"number": item.Number, "value": string(item.Contents)}, err
	case "claim":
		queue := d.client.WorkQueue(r.Path)
		queue.MaxAttempts = r.Count
		if d.delivery, err = queue.Take(ctx); err == nil {
			return reply{"attempt": d.delivery.Attempt, "value": string(d.delivery.Contents)}, nil
		}
	case "ack":
		err = d.delivery.Ack(ctx)
	case "give_back":
		err = d.delivery.GiveBack(ctx)
	case "once_per":
		job := func(context.Context, bramah.Sequencer) error { return nil }
		started, err := d.client.OncePer(ctx, r.Path, time.Duration(r.Count)*time.Second, job)
		return reply{"started": started}, err
	case "serve":
		err = d.startService(context.Background(), r)
	case "watch":
		d.watch, err = d.client.Watch(context.Background(), r.Path, bramah.Subtree())
	case "events":
		return d.events(ctx, r)
	case "cache":
		d.cache, err = d.client.Cache(ctx, r.Path)
	case "cached_get":
		file, err := d.cache.Get(ctx, r.Path)
		return reply{"value": string(file.Contents)}, err
	case "ephemeral":
		_, err = d.client.Ephemeral(ctx, r.Path, []byte(r.Value))
	case "campaign":
		if d.leadership, err = d.client.Election(r.Path).Campaign(ctx, r.Value); err == nil {
			return reply{"term": d.leadership.Term()}, nil
		}
	case "resign":
		err = d.leadership.Resign(ctx)
	case "observe":
		return d.observe(ctx, r)
	case "register":
		r.Instance.ID = r.ID
		d.registration, err = d.client.Register(ctx, r.Service, r.Instance)
	case "deregister":
		err = d.registration.Close(ctx)
	case "instances":
		return d.instances(ctx, r)
	default:
		err = fmt.Errorf("unknown operation %q", r.Op)
	}
	return reply{}, err
}

func (d *driver) connect(ctx context.Context, r request) (err error) {
	if r.Bug != session.PlantedBug {
		return fmt.Errorf("this build has the bug %q, not %q; see the build tag \"planted\"", session.PlantedBug, r.Bug)
	}
	d.client, err = bramah.Connect(ctx, bramah.Config{
		Addresses: r.Addresses, CAFile: r.CAFile, CertFile: r.CertFile,
		Lease: time.Duration(r.LeaseMs) * time.Millisecond, Timeout: timeout,
	})
	return err
}

// held also counts a lock that has survived jeopardy. With an ended context, Revalidate does not wait.
func (d *driver) held() bool {
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	return d.lock.Context().Err() == nil || d.lock.Revalidate(ended) == nil
}

// lost waits through jeopardy until the lock is lost for good.
func (d *driver) lost(ctx context.Context) (reply, error) {
	for ctx.Err() == nil {
		if err := d.lock.Revalidate(ctx); err != nil && ctx.Err() == nil {
			return reply{"reason": err.Error()}, nil
		}
		select {
		case <-d.lock.Context().Done():
		case <-ctx.Done():
		}
	}
	return nil, ctx.Err()
}

func (d *driver) startService(ctx context.Context, r request) error {
	journal, err := os.OpenFile(r.Value, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	count := func(context.Context) error {
		fmt.Fprintln(journal, "lock begin go")
		time.Sleep(50 * time.Millisecond)
		value, err := d.client.Counter(r.Path+"/counter").Add(ctx, 1)
		fmt.Fprintln(journal, "lock end", value)
		return err
	}
	go func() {
		for {
			lock, err := d.client.Lock(ctx, r.Path+"/lock")
			if err != nil || errors.Join(lock.Do(ctx, count), lock.Unlock(ctx)) != nil {
				return
			}
		}
	}()
	go d.client.Election(r.Path+"/leader").Run(ctx, "go", func(ctx context.Context, _ *bramah.Leadership) error {
		fmt.Fprintln(journal, "lead begin go")
		<-ctx.Done()
		time.Sleep(500 * time.Millisecond)
		_, err := fmt.Fprintln(journal, "lead end")
		return err
	})
	return nil
}

func (d *driver) tryPermit(ctx context.Context, r request) (reply, error) {
	permit, err := d.client.Semaphore(r.Path, r.Permits).TryAcquire(ctx)
	if errors.Is(err, bramah.ErrLockHeld) {
		return reply{"acquired": false}, nil
	}
	if err == nil {
		err = permit.Release(ctx)
	}
	return reply{"acquired": true}, err
}

func (d *driver) increment(ctx context.Context, r request) (reply, error) {
	values, errs := make([]int64, r.Workers*r.Each), make([]error, r.Workers)
	var workers sync.WaitGroup
	for w := range r.Workers {
		workers.Go(func() {
			for i := 0; i < r.Each && errs[w] == nil; i++ {
				values[w*r.Each+i], errs[w] = d.client.Counter(r.Path).Add(ctx, 1)
			}
		})
	}
	workers.Wait()
	return reply{"values": values}, cmp.Or(errs...)
}

func (d *driver) events(ctx context.Context, r request) (reply, error) {
	defer context.AfterFunc(ctx, d.watch.Close)()
	var events []reply
	for event, err := range d.watch.Events() {
		if event.Kind == bramah.EventGap {
			return nil, fmt.Errorf("gap up to revision %d", event.Revision)
		}
		events = append(events, reply{"revision": event.Revision, "path": event.Path})
		if err != nil || event.Path == r.Until {
			return reply{"events": events}, err
		}
	}
	return nil, ctx.Err()
}

func (d *driver) observe(ctx context.Context, r request) (reply, error) {
	for leader, err := range d.client.Election(r.Path).Observe(ctx) {
		if err != nil || leader.Value == r.Value {
			return reply{"term": leader.Term}, err
		}
	}
	return nil, ctx.Err()
}

func (d *driver) instances(ctx context.Context, r request) (reply, error) {
	for instances, err := range d.client.WatchService(ctx, r.Service) {
		if err == nil && len(instances) != r.Count {
			continue
		}
		byID := reply{}
		for _, i := range instances {
			byID[i.ID] = reply{
				"address": i.Address, "port": i.Port, "weight": i.Weight, "zone": i.Zone, "tags": i.Tags, "metadata": i.Metadata,
			}
		}
		return reply{"instances": byID}, err
	}
	return nil, ctx.Err()
}
