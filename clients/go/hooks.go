package bramah

import (
	"context"
	"time"

	"bramah.example/bramah/internal/cells"
	"bramah.example/bramah/internal/session"
)

// Hooks connect a client to metrics and tracing, such as OpenTelemetry. Each is optional. They must be safe for
// concurrent use, return quickly, and not call the client.
type Hooks struct {
	// Call runs before each call to a cell, with the context of the method that makes it. A method may make several
	// calls, or none if it hits a cache. Retries and resent copies belong to the same call.
	//
	// It may return a traceparent of W3C Trace Context, under which the cell records its own spans. If it returns a
	// function, that gets the result.
	Call func(ctx context.Context, call Call) (traceparent string, done func(took time.Duration, err error))
	// Session gets what [Client.WatchSession] yields, and the same for the sessions in other cells.
	Session func(SessionStatus)
}

// Call describes one call to a cell.
type Call struct {
	// Operation is the name in the protocol, such as "get_contents", "txn" or "acquire". It suits a metric's label.
	Operation string
	Cell      string
	Path      string // Within that cell. It is empty for transactions, and for listings and checks of locks.
}

func (h Hooks) install(config *session.Config) {
	if h.Session != nil {
		config.OnStatus = func(status session.Status) { h.Session(statusOf(status)) }
	}
	if h.Call != nil {
		config.OnCall = h.onCall
	}
}

func (h Hooks) onCall(ctx context.Context, cell, operation, sent string) (string, func(error)) {
	path := cells.Unrouted(sent)
	traceparent, done := h.Call(ctx, Call{operation, cell, path})
	began := time.Now()
	return traceparent, func(err error) {
		if done != nil {
			done(time.Since(began), wrap(operation, path, err))
		}
	}
}
