//! Reads the bodies of requests, within limits of size and time.

use std::time::Duration;

use bramah_server_front::admission::{Charge, REQUEST_COPIES, SLOW_CLIENT_LIMIT};
use bramah_wire::v1;
use bramah_wire::v1::failure::Code;
use bytes::Bytes;
use http::header::{CONTENT_ENCODING, EXPECT};
use http::{HeaderMap, StatusCode};
use http_body::Body as _;
use http_body_util::BodyExt;
use tokio::time::timeout;
use tonic::body::Body;

use crate::problem::{Problem, Result};

/// How much of the body of a refused request is read, and for how long.
const DISCARDED_BYTES: usize = 32 << 20;
const DISCARD_LIMIT: Duration = Duration::from_secs(2);

/// `charge` gets its memory, and must last as long as the request.
pub(crate) async fn read(
    headers: &HeaderMap,
    body: &mut Body,
    max_bytes: usize,
    charge: &mut Charge,
) -> Result<Bytes> {
    if body.is_end_stream() {
        return Ok(Bytes::new());
    }
    if body.size_hint().lower() > max_bytes as u64 {
        return Err(too_large(max_bytes));
    }
    if headers.get(CONTENT_ENCODING).is_some_and(|encoding| encoding != "identity") {
        let problem = Problem::invalid("`Content-Encoding` is not supported; send the body uncompressed");
        return Err(problem.with_status(StatusCode::UNSUPPORTED_MEDIA_TYPE));
    }
    timeout(SLOW_CLIENT_LIMIT, collect(body, max_bytes, charge)).await.unwrap_or_else(|_| {
        let problem = Problem::new(Code::DeadlineExceeded, "the body did not arrive within 30 s");
        Err(problem.with_status(StatusCode::REQUEST_TIMEOUT))
    })
}

async fn collect(body: &mut Body, max_bytes: usize, charge: &mut Charge) -> Result<Bytes> {
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame
            .map_err(|error| Problem::invalid(format!("the body is incomplete: {}", error.message())))?;
        let Some(data) = frame.data_ref() else { continue };
        if bytes.len() + data.len() > max_bytes {
            drain(body).await;
            return Err(too_large(max_bytes));
        }
        charge.grow_request(REQUEST_COPIES * data.len()).map_err(v1::Failure::from)?;
        bytes.extend_from_slice(data);
    }
    Ok(bytes.into())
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
pub(crate) async fn discard(headers: &HeaderMap, mut body: Body) {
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
    use crate::response::{BYTES, streamed};

    #[tokio::test(start_paused = true)]
    async fn a_body_that_never_ends_fails() {
        let mut charge = bramah_server_front::admission::Budget::new(1 << 20).share().empty_charge();
        let pieces = stream::iter([Ok("a".into())]).chain(stream::pending());
        let body =
            read(&HeaderMap::new(), &mut streamed(BYTES, pieces).into_body(), 1 << 20, &mut charge).await;
        assert_eq!(body.expect_err("it never ends").code(), Code::DeadlineExceeded);
    }
}
