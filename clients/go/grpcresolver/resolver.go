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
// The resolver selects its load balancing policy with a service config. To use your own, pass
// grpc.WithDisableServiceConfig and grpc.WithDefaultServiceConfig, and name [Policy] or any other policy there.
package grpcresolver

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"time"

	"google.golang.org/grpc/attributes"
	"google.golang.org/grpc/resolver"

	"bramah.example/bramah"
	"bramah.example/bramah/internal/session"
)

// Scheme is the scheme of the targets that the resolver handles.
const Scheme = "bramah"

// New returns a resolver for grpc.WithResolvers. The client must stay open while gRPC connections use it.
func New(client *bramah.Client) resolver.Builder { return builder{client} }

type builder struct{ client *bramah.Client }

func (builder) Scheme() string { return Scheme }

func (b builder) Build(target resolver.Target, conn resolver.ClientConn, _ resolver.BuildOptions) (resolver.Resolver, error) {
	query, err := url.ParseQuery(target.URL.RawQuery)
	f := &follower{client: b.client, conn: conn, service: target.Endpoint(), tags: query["tag"], zones: query["zone"]}
	query.Del("tag")
	query.Del("zone")
	if err != nil || len(query) > 0 || target.URL.Host != "" || f.service == "" {
		return nil, fmt.Errorf("bramah: the target %q must be bramah:///SERVICE, optionally with ?tag=TAG&zone=ZONE", &target.URL)
	}
	ctx, cancel := context.WithCancel(context.Background())
	f.stop = cancel
	go f.run(ctx)
	return f, nil
}

// follower passes the instances of one service to one gRPC channel.
type follower struct {
	client      *bramah.Client
	conn        resolver.ClientConn
	service     string
	tags, zones []string
	stop        context.CancelFunc
}

// ResolveNow has nothing to do, because the cell pushes each change.
func (*follower) ResolveNow(resolver.ResolveNowOptions) {}

func (f *follower) Close() { f.stop() }

func (f *follower) run(ctx context.Context) {
	for failures := 0; ; failures++ {
		for instances, err := range f.client.WatchService(ctx, f.service) {
			if err == nil {
				failures = 0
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
	state := resolver.State{ServiceConfig: f.conn.ParseServiceConfig(`{"loadBalancingConfig":[{"` + Policy + `":{}}]}`)}
	for _, instance := range instances {
		weight := attributes.New(weightKey{}, instance.Weight)
		state.Addresses = append(state.Addresses, resolver.Address{Addr: instance.HostPort(), Attributes: weight})
	}
	_ = f.conn.UpdateState(state) // An error only asks for another resolution, which the watch provides.
	if len(instances) == 0 {
		f.conn.ReportError(fmt.Errorf("bramah: no usable instance; see \"bramah service lookup %s\"", f.service))
	}
}
