package session

import (
	"context"
	"regexp"

	"google.golang.org/protobuf/proto"
)

// Anything else could make the message too large or impossible to encode, which would end the stream for all calls.
var sendableTraceparent = regexp.MustCompile(`^[!-~]{1,128}$`)

// announce takes the mutex itself. It tells the application's hook of a call, and returns the function for its result.
func (k *Keeper) announce(ctx context.Context, c *call, on *Handle, message proto.Message) func(error) {
	var path string
	if named, ok := message.(interface{ GetPath() string }); ok {
		path = named.GetPath()
	} else if on != nil {
		path = on.path
	}
	k.mu.Lock()
	cell := k.cell
	k.mu.Unlock()
	operation := c.operation.ProtoReflect()
	name := operation.WhichOneof(operation.Descriptor().Oneofs().Get(0)).Name()
	traceparent, done := k.config.OnCall(ctx, cell, string(name), path)
	if sendableTraceparent.MatchString(traceparent) {
		c.traceparent = traceparent
	}
	return done
}
