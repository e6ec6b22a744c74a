// Package grpcresolver lets grpc-go call a service in Bramah's registry by its name.
//
//	conn, err := grpc.NewClient("bramah:///carts", grpc.WithResolvers(grpcresolver.New(client)), credentials)
//
// Calls are spread over the instances in proportion to their weights. A draining instance gets none, and a critical
// one gets calls only if no other is healthy. While the cell is unreachable, the last known instances stay in use.
//
// The target can select instances, as in "bramah:///carts?tag=v2&zone=west". With TLS, gRPC verifies the service's
// name in the certificates, unless grpc.WithAuthority gives another one.
//
// A service config from grpc.WithDefaultServiceConfig applies, with its retry policies and timeouts. The resolver adds
// [Policy] to it, unless it names a load balancing policy itself or grpc.WithDisableServiceConfig is set.
package grpcresolver

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/attributes"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/serviceconfig"

	"bramah.example/bramah"
	"bramah.example/bramah/internal/session"
)

// Scheme is the scheme of the targets that the resolver handles.
const Scheme = "bramah"

// A channel that starts waits this long for the cell. It then uses the instances that it last knew, or fails its calls.
const (
	patienceWithInstances = time.Second
	patienceWithout       = 10 * time.Second
)

// New returns a resolver for grpc.WithResolvers. The client must stay open while gRPC connections use it.
func New(client *bramah.Client) resolver.Builder { return builder{client, new(sync.Map)} }

type builder struct {
	client *bramah.Client
	// known has the last instances of each service. gRPC drops the follower of an idle channel, and builds another later.
	known *sync.Map
}

func (builder) Scheme() string { return Scheme }

func (b builder) Build(target resolver.Target, conn resolver.ClientConn, options resolver.BuildOptions) (resolver.Resolver, error) {
	query, err := url.ParseQuery(target.URL.RawQuery)
	f := &follower{builder: b, conn: conn, service: target.Endpoint(), tags: query["tag"], zones: query["zone"]}
	query.Del("tag")
	query.Del("zone")
	if err != nil || len(query) > 0 || target.URL.Host != "" || f.service == "" {
		return nil, fmt.Errorf("bramah: the target %q must be bramah:///SERVICE, optionally with ?tag=TAG&zone=ZONE", &target.URL)
	}
	if !options.DisableServiceConfig {
		f.config = conn.ParseServiceConfig(withPolicy(defaultServiceConfig(conn)))
	}
	ctx, cancel := context.WithCancel(context.Background())
	f.stop = cancel
	go f.run(ctx)
	return f, nil
}

// follower passes the instances of one service to one gRPC channel.
type follower struct {
	builder
	config      *serviceconfig.ParseResult
	conn        resolver.ClientConn
	service     string
	tags, zones []string
	stop        context.CancelFunc
}

// ResolveNow has nothing to do, because the cell pushes each change.
func (*follower) ResolveNow(resolver.ResolveNowOptions) {}

func (f *follower) Close() { f.stop() }

// standIn serves the channel while the cell does not answer, until the returned function is called.
func (f *follower) standIn(ctx context.Context) (end func()) {
	ctx, cancel := context.WithCancel(ctx)
	var waiting sync.WaitGroup
	waiting.Go(func() {
		if instances, ok := f.known.Load(f.service); ok {
			if session.Sleep(ctx, patienceWithInstances) {
				f.publish(f.usable(instances.([]bramah.Instance)))
			}
		} else if session.Sleep(ctx, patienceWithout) {
			f.conn.ReportError(fmt.Errorf("bramah: %w: it has not listed the instances of %s yet", bramah.ErrUnavailable, f.service))
		}
	})
	return func() {
		cancel()
		waiting.Wait()
	}
}

func (f *follower) run(ctx context.Context) {
	endStandIn := f.standIn(ctx)
	for failures := 0; ; failures++ {
		for instances, err := range f.client.WatchService(ctx, f.service) {
			if endStandIn(); err == nil {
				failures = 0
				f.known.Store(f.service, instances)
				f.publish(f.usable(instances))
				continue
			}
			f.conn.ReportError(err)
			if errors.Is(err, bramah.ErrClosed) || errors.Is(err, bramah.ErrInvalidArgument) {
				return
			}
		}
		if !session.Sleep(ctx, session.Backoff(failures, 100*time.Millisecond, 5*time.Second)) {
			return
		}
	}
}

func (f *follower) usable(instances []bramah.Instance) []bramah.Instance {
	var healthy, critical []bramah.Instance
	for _, instance := range instances {
		lacks := func(tag string) bool { return !slices.Contains(instance.Tags, tag) }
		elsewhere := len(f.zones) > 0 && !slices.Contains(f.zones, instance.Zone)
		switch {
		case instance.Draining || elsewhere || slices.ContainsFunc(f.tags, lacks):
		case instance.Health == bramah.HealthCritical:
			critical = append(critical, instance)
		default:
			healthy = append(healthy, instance)
		}
	}
	if len(healthy) == 0 {
		return critical
	}
	return healthy
}

func (f *follower) publish(instances []bramah.Instance) {
	state := resolver.State{ServiceConfig: f.config}
	for _, instance := range instances {
		weight := attributes.New(weightKey{}, instance.Weight)
		state.Addresses = append(state.Addresses, resolver.Address{Addr: instance.HostPort(), Attributes: weight})
	}
	_ = f.conn.UpdateState(state) // An error only asks for another resolution, which the watch provides.
	if len(instances) == 0 {
		f.conn.ReportError(fmt.Errorf("bramah: no usable instance; see \"bramah service lookup %s\"", f.service))
	}
}
