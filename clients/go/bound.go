package bramah

import "context"

// boundContext consults the lock's context, and so the clock, whenever it is consulted itself.
type boundContext struct {
	context.Context
	trusted context.Context
	cancel  context.CancelCauseFunc
}

func bind(ctx, trusted context.Context) (*boundContext, context.CancelFunc) {
	b := &boundContext{trusted: trusted}
	b.Context, b.cancel = context.WithCancelCause(ctx)
	stop := context.AfterFunc(trusted, b.check)
	return b, func() {
		stop()
		b.cancel(nil)
	}
}

func (b *boundContext) check() {
	if b.trusted.Err() != nil {
		b.cancel(context.Cause(b.trusted))
	}
}

// checkKey reaches each boundContext above a context, which would otherwise notice a release only a moment later.
type checkKey struct{}

func (b *boundContext) Value(key any) any {
	if key == (checkKey{}) {
		b.check()
	}
	return b.Context.Value(key)
}

func (b *boundContext) Done() <-chan struct{} {
	b.check()
	return b.Context.Done()
}

func (b *boundContext) Err() error {
	b.check()
	return b.Context.Err()
}
