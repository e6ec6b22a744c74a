package grpcresolver

import (
	"math/bits"
	"math/rand/v2"
	"slices"
	"sync/atomic"

	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/balancer/base"
)

// Policy is the name of the load balancing policy that honours the weights of instances.
const Policy = "bramah_weighted"

func init() {
	balancer.Register(base.NewBalancerBuilder(Policy, pickerBuilder{}, base.Config{HealthCheck: true}))
}

type weightKey struct{}

type pickerBuilder struct{}

func (pickerBuilder) Build(info base.PickerBuildInfo) balancer.Picker {
	if len(info.ReadySCs) == 0 {
		return base.NewErrPicker(balancer.ErrNoSubConnAvailable)
	}
	p := new(picker)
	p.position.Store(rand.Uint64())
	var total uint64
	for conn, ready := range info.ReadySCs {
		weight, _ := ready.Address.Attributes.Value(weightKey{}).(int)
		total += uint64(max(weight, 1))
		p.conns, p.ends = append(p.conns, conn), append(p.ends, total)
	}
	return p
}

// picker gives each connection an arc of a circle, and steps around the circle by the golden ratio.
// That interleaves the connections evenly without a lock.
type picker struct {
	conns    []balancer.SubConn
	ends     []uint64 // The cumulative weights.
	position atomic.Uint64
}

func (p *picker) Pick(balancer.PickInfo) (balancer.PickResult, error) {
	const goldenRatio = 0x9e3779b97f4a7c15
	point, _ := bits.Mul64(p.position.Add(goldenRatio), p.ends[len(p.ends)-1])
	index, _ := slices.BinarySearch(p.ends, point+1)
	return balancer.PickResult{SubConn: p.conns[index]}, nil
}
