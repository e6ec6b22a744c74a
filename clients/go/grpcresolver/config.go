package grpcresolver

import (
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strings"

	"google.golang.org/grpc/grpclog"
	"google.golang.org/grpc/resolver"
)

// withPolicy adds [Policy] to a service config that names no load balancing policy. The config may be empty.
func withPolicy(config string) string {
	var given map[string]json.RawMessage
	_ = json.Unmarshal([]byte(config), &given) // gRPC has validated it.
	fields := map[string]json.RawMessage{"loadBalancingConfig": json.RawMessage(`[{"` + Policy + `":{}}]`)}
	for name := range given {
		if slices.Contains([]string{"loadbalancingconfig", "loadbalancingpolicy"}, strings.ToLower(name)) {
			return config
		}
	}
	maps.Copy(fields, given)
	merged, _ := json.Marshal(fields)
	return string(merged)
}

// defaultServiceConfig returns the argument of grpc.WithDefaultServiceConfig, or "".
//
// A resolver can select a policy only with a service config, which replaces the application's whole. gRPC has no API
// that merges the two or reveals the application's, so this reads it from the channel's options by reflection.
func defaultServiceConfig(conn resolver.ClientConn) string {
	// The channel is two fields away, or four if an HTTP proxy is configured.
	holder := reflect.ValueOf(conn)
	for range 8 {
		if text := field(field(holder, "dopts"), "defaultServiceConfigRawJSON"); text.IsValid() && text.Type() == reflect.TypeFor[*string]() {
			if text.IsNil() {
				return ""
			}
			return text.Elem().String()
		}
		holder = field(holder, "cc", "parent")
	}
	grpclog.Error("bramah: this version of gRPC hides its default service config from the resolver. If you have one, " +
		"pass grpc.WithDisableServiceConfig, and name the policy " + Policy + " in it.")
	return ""
}

// field returns the first of the named fields that a struct has, or the zero Value.
func field(value reflect.Value, names ...string) reflect.Value {
	for value.Kind() == reflect.Pointer || value.Kind() == reflect.Interface {
		value = value.Elem()
	}
	for _, name := range names {
		if value.Kind() == reflect.Struct && value.FieldByName(name).IsValid() {
			return value.FieldByName(name)
		}
	}
	return reflect.Value{}
}
