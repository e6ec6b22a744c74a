//! Responses that are streams of server-sent events.

use futures_util::{StreamExt, stream};
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Value, json};

use crate::problem::Result;
use crate::response::{Response, json_line, streamed};

const MEDIA_TYPE: &str = "text/event-stream";

/// How many events of the cell a source turns into text at a time.
pub(super) const EVENTS_AT_ONCE: usize = 128;

/// It is asked only when the connection has room.
pub(super) trait Source: Send + 'static {
    /// The next messages, or why the stream ends.
    fn next(&mut self) -> impl Future<Output = Result<String>> + Send;
}

pub(super) fn respond(first: String, source: impl Source) -> Response {
    let rest = stream::unfold(Some(source), |source| async move {
        let mut source = source?;
        Some(match source.next().await {
            Ok(messages) => (messages, Some(source)),
            Err(problem) => (format!("event: failure\ndata: {}\n", json_line(&problem.details())), None),
        })
    });
    streamed(MEDIA_TYPE, stream::iter([first]).chain(rest).map(|text| Ok(text.into())))
}

pub(super) fn describe<Data: JsonSchema>(schemas: &mut SchemaGenerator) -> Value {
    json!({ "content": { MEDIA_TYPE: { "schema": { "type": "string" }, "x-data-schema": schemas.subschema_for::<Data>() } } })
}
