package bramah_test

import (
	"errors"
	"strings"
	"testing"

	"bramah.example/bramah"
	. "bramah.example/bramah/internal/check"
)

func TestRegistry(t *testing.T) {
	ctx, client, dir := setUp(t)
	service := dir[strings.LastIndex(dir, "/")+1:]
	next := pull(t, client.WatchService(ctx, service))
	Equal(t, next(), nil)
	a := bramah.Instance{
		ID: "a", Address: "::1", Port: 80, Weight: 3, Zone: "west", Tags: []string{"v2"},
		Metadata: map[string]string{"k": "v"}, Health: bramah.HealthWarning,
	}
	registration := Must(client.Register(ctx, service, a))
	Equal(t, next(), []bramah.Instance{a})
	Equal(t, strings.Contains(command(t, "service", "lookup", service), a.HostPort()), true)

	Must(client.Set(ctx, "/services/"+service+"/broken", []byte(`{"port":1}`)))
	OK(t, client.Mkdir(ctx, "/services/"+service+"/directory"))
	Must(client.Set(ctx, "/services/"+service+"/b", []byte(`{"address":"localhost","port":1,"future":true}`)))
	b := bramah.Instance{ID: "b", Address: "localhost", Port: 1, Weight: 1, Health: bramah.HealthPassing}
	Equal(t, next(), []bramah.Instance{a, b})

	expire(t, client)
	Eventually(t, func() bool { return len(Must(client.Lookup(ctx, service))) == 2 })
	a.Weight, a.Draining = 0, true
	OK(t, registration.Update(ctx, a))
	Equal(t, next(), []bramah.Instance{a, b})
	Is(t, registration.Update(ctx, b), bramah.ErrInvalidArgument)

	command(t, "service", "deregister", service, "a")
	Eventually(t, func() bool { return errors.Is(registration.Err(), bramah.ErrLost) })
	<-registration.Done()
	Equal(t, next(), []bramah.Instance{b})
}

func TestInvalidInstancesAreRefused(t *testing.T) {
	ctx, client, _ := setUp(t)
	for field, spoil := range map[string]func(*bramah.Instance){
		"ID":       func(i *bramah.Instance) { i.ID = "a/b" },
		"address":  func(i *bramah.Instance) { i.Address = "127.0.0.256" },
		"port":     func(i *bramah.Instance) { i.Port = 0 },
		"weight":   func(i *bramah.Instance) { i.Weight = -1 },
		"zone":     func(i *bramah.Instance) { i.Zone = "West" },
		"tag":      func(i *bramah.Instance) { i.Tags = []string{" "} },
		"metadata": func(i *bramah.Instance) { i.Metadata = map[string]string{"a=": ""} },
		"health":   func(i *bramah.Instance) { i.Health = "fine" },
	} {
		instance := bramah.Instance{ID: "a", Address: "localhost", Port: 1}
		spoil(&instance)
		Says(t, Err(client.Register(ctx, "invalid", instance)), field)
	}
	Is(t, Err(client.Lookup(ctx, "My Service")), bramah.ErrInvalidArgument)
	Is(t, finalError(client.WatchService(ctx, "")), bramah.ErrInvalidArgument)
}

func TestAnOperatorDrainsAnInstance(t *testing.T) {
	ctx, client, dir := setUp(t)
	service := dir[strings.LastIndex(dir, "/")+1:]
	own := bramah.Instance{
		ID: "Vault:8200", Address: "localhost", Port: 1, Weight: 2, Tags: []string{"a.b=c"}, Health: bramah.HealthPassing,
	}
	drained := own
	drained.Weight, drained.Draining = 0, true
	Must(client.Register(ctx, service, own))
	next := pull(t, client.WatchService(ctx, service))
	Equal(t, next(), []bramah.Instance{own})
	command(t, "service", "drain", service, own.ID)
	Equal(t, next(), []bramah.Instance{drained})
	Equal(t, Must(client.Lookup(ctx, service)), []bramah.Instance{drained})
	command(t, "service", "undrain", service, own.ID)
	Equal(t, next(), []bramah.Instance{own})
}

func TestAnOverwrittenRegistrationComesBack(t *testing.T) {
	ctx, client, _ := setUp(t)
	registration := Must(client.Register(ctx, "overwritten", bramah.Instance{ID: "a", Address: "localhost", Port: 1}))
	defer func() { OK(t, registration.Close(ctx)) }()
	Must(client.Set(ctx, "/services/overwritten/a", []byte(`{"address":"localhost","port":2}`)))
	Eventually(t, func() bool {
		found := Must(client.Lookup(ctx, "overwritten"))
		return len(found) == 1 && found[0].Port == 1
	})
}
