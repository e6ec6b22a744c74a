//! The places of calls in traces. A replica that traces calls records what the cell does for them.

use bramah_wire::trace_context::TraceContext;
use bramah_wire::v1;

tokio::task_local! {
    static CONTEXT: TraceContext;
}

/// Attaches the calls that `work` awaits to a trace, such as the trace of a request that a server is
/// handling. Calls from tasks that `work` spawns are not included.
///
/// With the `opentelemetry` feature, the trace of the current `tracing` span takes precedence.
///
/// ```no_run
/// # async fn example(client: bramah_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// // The header `traceparent` of a request.
/// let context: bramah_client::TraceContext =
///     "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01".parse()?;
/// bramah_client::in_trace(context, client.set("/shop/colour", "green")).await?;
/// # Ok(())
/// # }
/// ```
pub async fn in_trace<F: Future>(context: TraceContext, work: F) -> F::Output {
    CONTEXT.scope(context, work).await
}

/// The trace of a call that is being made. If the call has a span of its own, it ends when this is dropped.
pub(crate) struct CallTrace {
    pub(crate) context: Option<TraceContext>,
    #[cfg(feature = "opentelemetry")]
    span: tracing::Span,
}

impl CallTrace {
    #[cfg(not(feature = "opentelemetry"))]
    pub(crate) fn begin(_: &v1::Operation) -> Self {
        Self { context: CONTEXT.try_with(|context| *context).ok() }
    }

    /// Begins a span for the call. It has a context only if the application exports its spans to OpenTelemetry.
    #[cfg(feature = "opentelemetry")]
    pub(crate) fn begin(operation: &v1::Operation) -> Self {
        use opentelemetry::trace::TraceContextExt;
        use tracing_opentelemetry::OpenTelemetrySpanExt;

        use super::calls::name;

        let span = tracing::info_span!(
            "call",
            otel.name = name(operation),
            otel.kind = "client",
            otel.status_code = tracing::field::Empty,
            db.system.name = "bramah",
            db.operation.name = name(operation),
        );
        let context = span.context();
        let of_span = context.span().span_context().clone();
        let trace = of_span.trace_id().to_bytes();
        let own = of_span.span_id().to_bytes();
        let context = TraceContext::new(trace, own, of_span.is_sampled());
        Self { context: context.or_else(|| CONTEXT.try_with(|context| *context).ok()), span }
    }

    /// Notes how the call ended.
    pub(crate) fn ended<T, E>(&self, result: &Result<T, E>) {
        #[cfg(feature = "opentelemetry")]
        if result.is_err() {
            self.span.record("otel.status_code", "ERROR");
        }
        #[cfg(not(feature = "opentelemetry"))]
        let _ = result;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    #[tokio::test]
    async fn calls_belong_to_the_trace_around_them() {
        let context: TraceContext = TEXT.parse().expect("it is valid");
        let begin = || CallTrace::begin(&v1::Operation::default()).context;
        assert_eq!(begin(), None);
        assert_eq!(in_trace(context, async { begin() }).await, Some(context));
    }

    /// The tracer of the layer does nothing but pass on the context of the parent.
    #[cfg(feature = "opentelemetry")]
    #[test]
    fn calls_belong_to_the_trace_of_the_present_span() {
        use opentelemetry::Context;
        use opentelemetry::trace::{SpanContext, SpanId, TraceContextExt, TraceFlags, TraceId, TraceState};
        use tracing_subscriber::layer::SubscriberExt;

        let expected: TraceContext = TEXT.parse().expect("it is valid");
        let parent = SpanContext::new(
            TraceId::from_bytes(expected.trace()),
            SpanId::from_bytes(expected.span()),
            TraceFlags::SAMPLED,
            true,
            TraceState::default(),
        );
        let subscriber = tracing_subscriber::registry().with(tracing_opentelemetry::layer());
        tracing::subscriber::with_default(subscriber, || {
            let _parent = Context::new().with_remote_span_context(parent).attach();
            assert_eq!(CallTrace::begin(&v1::Operation::default()).context, Some(expected));
        });
    }
}
