package main

import (
	"context"
	"fmt"
	"io"
	"time"

	etcd "go.etcd.io/etcd/client/v3"

	"bramah.example/bramah"
)

const root = "/go-bench"

type operation func(ctx context.Context, key string) error

// system is one client with its default settings, which all goroutines share.
type system struct {
	io.Closer
	write, read operation
}

func connect(ctx context.Context, s settings) (system, error) {
	switch s.system {
	case "bramah":
		return connectBramah(ctx, s)
	case "etcd":
		return connectEtcd(s)
	}
	return system{}, fmt.Errorf("-system is bramah or etcd, not %q", s.system)
}

func connectBramah(ctx context.Context, s settings) (system, error) {
	client, err := bramah.Connect(ctx, bramah.Config{Addresses: s.addresses})
	if err != nil {
		return system{}, err
	}
	value, get := make([]byte, s.valueBytes), client.Get
	if s.cached() {
		cache, err := client.Cache(ctx, root)
		if err != nil {
			return system{}, err
		}
		get = cache.Get
	}
	write := func(ctx context.Context, key string) error {
		_, err := client.Set(ctx, key, value)
		return err
	}
	read := func(ctx context.Context, key string) error {
		file, err := get(ctx, key)
		if err == nil && len(file.Contents) != len(value) {
			return wrongValue(key)
		}
		return err
	}
	return system{client, write, read}, client.MkdirAll(ctx, root)
}

func connectEtcd(s settings) (system, error) {
	client, err := etcd.New(etcd.Config{Endpoints: s.addresses, DialTimeout: 10 * time.Second})
	value := string(make([]byte, s.valueBytes))
	write := func(ctx context.Context, key string) error {
		_, err := client.Put(ctx, key, value)
		return err
	}
	read := func(ctx context.Context, key string) error {
		response, err := client.Get(ctx, key)
		if err == nil && (len(response.Kvs) != 1 || len(response.Kvs[0].Value) != len(value)) {
			return wrongValue(key)
		}
		return err
	}
	return system{client, write, read}, err
}

func wrongValue(key string) error {
	return fmt.Errorf("%s does not have the value that was written", key)
}
