//! The trace to which a command belongs.

use bramah_client::{TraceContext, in_trace};

/// The variable in which other programs, too, pass on the place in a trace to the processes that they start.
const VARIABLE: &str = "TRACEPARENT";

/// Makes the calls of a command part of the trace that the environment names. As everywhere, an invalid context
/// is ignored.
pub(crate) async fn in_trace_of_caller<T>(command: impl Future<Output = T>) -> T {
    let command = Box::pin(command);
    match std::env::var(VARIABLE).ok().and_then(|text| text.parse::<TraceContext>().ok()) {
        Some(context) => in_trace(context, command).await,
        None => command.await,
    }
}
