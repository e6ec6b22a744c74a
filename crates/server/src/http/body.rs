//! Reads the bodies of requests, within limits of size and time.

use std::time::Duration;

use bramah_wire::v1::failure::Code;
use bytes::Bytes;
use http::header::{CONTENT_ENCODING, EXPECT};
use http::{HeaderMap, StatusCode};
use http_body::Body as _;
use http_body_util::BodyExt;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tonic::body::Body;

use super::problem::{Problem, Result};

/// How long a client may take to send a body.
const READ_LIMIT: Duration = Duration::from_secs(30);

/// How many bytes of incomplete bodies a replica keeps for all clients together, in addition to [`OWN_BYTES`] for each.
const SHARED_BYTES: usize = 256 << 20;

/// A body up to this size is accepted whatever other clients send.
const OWN_BYTES: usize = 16 << 10;

/// How much of the body of a refused request is read, and for how long.
const DISCARDED_BYTES: usize = 32 << 20;
const DISCARD_LIMIT: Duration = Duration::from_secs(2);

/// Reads bodies, and limits the memory that they take meanwhile.
pub(super) struct Bodies(Semaphore);

impl Bodies {
    pub(super) fn new() -> Self {
        Self(Semaphore::new(SHARED_BYTES))
    }

    pub(super) async fn read(&self, headers: &HeaderMap, body: &mut Body, max_bytes: usize) -> Result<Bytes> {
        if body.is_end_stream() {
            return Ok(Bytes::new());
        }
        if body.size_hint().lower() > max_bytes as u64 {
            return Err(too_large(max_bytes));
        }
        if headers.get(CONTENT_ENCODING).is_some_and(|encoding| encoding != "identity") {
            let problem = Problem::invalid("`Content-Encoding` is not supported; send the body as it is");
            return Err(problem.with_status(StatusCode::UNSUPPORTED_MEDIA_TYPE));
        }
        timeout(READ_LIMIT, self.collect(body, max_bytes)).await.unwrap_or_else(|_| {
            let problem = Problem::new(Code::DeadlineExceeded, "the body did not arrive within 30 s");
            Err(problem.with_status(StatusCode::REQUEST_TIMEOUT))
        })
    }

    async fn collect(&self, body: &mut Body, max_bytes: usize) -> Result<Bytes> {
        let full =
            |_| Problem::new(Code::Overloaded, "this replica is receiving too many large bodies; try again");
        let (mut bytes, mut reserved) = (Vec::new(), self.0.try_acquire_many(0).map_err(full)?);
        while let Some(frame) = body.frame().await {
            let frame = frame
                .map_err(|error| Problem::invalid(format!("the body is incomplete: {}", error.message())))?;
            let Some(data) = frame.data_ref() else { continue };
            match bytes.len() + data.len() {
                length if length > max_bytes => {
                    drain(body).await;
                    return Err(too_large(max_bytes));
                }
                0..=OWN_BYTES => {}
                _ => reserved.merge(self.0.try_acquire_many(data.len() as u32).map_err(full)?),
            }
            bytes.extend_from_slice(data);
        }
        Ok(bytes.into())
    }
}

fn too_large(max_bytes: usize) -> Problem {
    match max_bytes {
        0 => Problem::invalid(
            "this request takes no body; its options belong in the query, as in `?name=value`",
        ),
        _ => Problem::new(
            Code::TooLarge,
            format!("the body of this request can have at most {} KiB", max_bytes >> 10),
        ),
    }
}

/// Reads the rest of the body of a refused request. Many clients look for an answer only after they have sent
/// everything, and would see a broken connection instead of the reason.
pub(super) async fn discard(headers: &HeaderMap, mut body: Body) {
    // Such a client waits to be asked for the body, and reading would ask.
    if !headers.contains_key(EXPECT) {
        drain(&mut body).await;
    }
}

async fn drain(body: &mut Body) {
    let reading = async {
        let mut bytes = 0;
        while bytes < DISCARDED_BYTES
            && let Some(Ok(frame)) = body.frame().await
        {
            bytes += frame.data_ref().map_or(0, Bytes::len);
        }
    };
    let _ = timeout(DISCARD_LIMIT, reading).await;
}

#[cfg(test)]
mod tests {
    use futures_util::{StreamExt, stream};

    use super::*;
    use crate::http::response::{BYTES, streamed};

    #[tokio::test(start_paused = true)]
    async fn bodies_that_never_end_are_limited_in_time_and_in_total_size() {
        let (bodies, headers) = (Bodies(Semaphore::new(3 * OWN_BYTES)), HeaderMap::new());
        let stalling = async |bytes| {
            let pieces = stream::iter([Ok(vec![0; bytes].into())]).chain(stream::pending());
            let read = bodies.read(&headers, &mut streamed(BYTES, pieces).into_body(), 1 << 20).await;
            read.expect_err("it never ends").code()
        };
        let codes = tokio::join!(stalling(3 * OWN_BYTES), stalling(2 * OWN_BYTES), stalling(OWN_BYTES));
        assert_eq!(codes, (Code::DeadlineExceeded, Code::Overloaded, Code::DeadlineExceeded));
        assert_eq!(bodies.0.available_permits(), 3 * OWN_BYTES);
    }
}
