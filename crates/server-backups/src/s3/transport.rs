//! Sits between the client of an object store and HTTP. It outlasts short trouble, and hides keys that the client would fail on.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bramah_cell::internal::Backoff;
use http::{Method, StatusCode};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService, ReqwestConnector,
};
use object_store::path::Path;
use tokio::time::Instant;

const LONGEST_PAUSE: Duration = Duration::from_secs(10);

/// The time is [`S3Bucket::patience`](super::S3Bucket::patience).
#[derive(Debug)]
pub(super) struct Connector(pub(super) Duration);

#[derive(Debug)]
struct Transport {
    client: HttpClient,
    patience: Duration,
    /// Until then, a failed connection is more likely a wrong address than an outage.
    has_answered: AtomicBool,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let client = ReqwestConnector::default().connect(options)?;
        Ok(HttpClient::new(Transport { client, patience: self.0, has_answered: AtomicBool::new(false) }))
    }
}

#[tonic::async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let until = Instant::now() + self.patience;
        let mut backoff = Backoff::up_to(LONGEST_PAUSE);
        loop {
            let answer = self.exchange(request.clone()).await;
            let may_pass = match &answer {
                Ok(response) => is_passing(response.status()),
                Err(_) => self.has_answered.load(Ordering::Relaxed),
            };
            if !may_pass || Instant::now() >= until {
                return answer;
            }
            if !backoff.is_failing() {
                tracing::warn!("the object store has failed; trying again for {} s", self.patience.as_secs());
            }
            backoff.wait().await;
        }
    }
}

impl Transport {
    async fn exchange(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let lists = request.method() == Method::GET
            && request.uri().query().is_some_and(|it| it.contains("list-type="));
        let response = self.client.execute(request).await?;
        self.has_answered.store(true, Ordering::Relaxed);
        if !lists && response.status() != StatusCode::BAD_REQUEST {
            return Ok(response);
        }
        let (mut head, body) = response.into_parts();
        let text = String::from_utf8_lossy(&body.bytes().await?).into_owned();
        // Amazon asks for this one to be repeated.
        if text.contains("<Code>RequestTimeout</Code>") {
            head.status = StatusCode::REQUEST_TIMEOUT;
        }
        let text = without_foreign(&without_foreign(&text, "Contents", "Key"), "CommonPrefixes", "Prefix");
        Ok(HttpResponse::from_parts(head, text.into()))
    }
}

/// A gateway in front of the store sends these too, without Amazon's XML.
fn is_passing(status: StatusCode) -> bool {
    matches!(status.as_u16(), 408 | 429 | 500 | 502..=504)
}

/// Removes the elements of a listing whose `name` is legal in S3, but is no path, such as `a//b`.
fn without_foreign(listing: &str, element: &str, name: &str) -> String {
    let begin = format!("<{element}>");
    let end = format!("</{element}>");
    let is_usable = |inner: &str| {
        let name = inner.split_once(&format!("<{name}>")).and_then(|(_, rest)| rest.split('<').next());
        name.is_none_or(|name| !name.contains("&#x") && Path::parse(name).is_ok())
    };
    let mut kept = String::new();
    let mut rest = listing;
    while let Some((before, from)) = rest.split_once(&begin)
        && let Some((inner, after)) = from.split_once(&end)
    {
        kept += before;
        if is_usable(inner) {
            kept.extend([&*begin, inner, &*end]);
        }
        rest = after;
    }
    kept + rest
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::super::{Bucket, S3Bucket};
    use super::*;

    #[tokio::test]
    async fn a_listing_outlasts_short_errors_and_foreign_keys() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut bucket = S3Bucket::new("cells", "id", "secret");
        (bucket.endpoint, bucket.patience) =
            (Some(format!("http://{}", listener.local_addr().unwrap())), Duration::from_secs(60));
        let object = |key| {
            format!(
                "<Contents><Key>{key}</Key><Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
            )
        };
        let foreign = "<CommonPrefixes><Prefix>a//</Prefix></CommonPrefixes>";
        let listing =
            format!("<ListBucketResult>{}{}{foreign}</ListBucketResult>", object("a//b"), object("ours"));
        let errors =
            [(400, "<Code>RequestTimeout</Code>")].into_iter().chain([(503, "<Code>SlowDown</Code>"); 2]);
        let errors = errors.chain([(500, "a gateway has failed"); 5]);
        let serve = async {
            for (status, body) in errors.chain([(200, &*listing)]) {
                let (mut stream, mut request) = (listener.accept().await.unwrap().0, Vec::new());
                while !request.ends_with(b"\r\n\r\n") {
                    request.push(stream.read_u8().await.unwrap());
                }
                let answer = format!(
                    "HTTP/1.1 {status} -\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
                    body.len()
                );
                stream.write_all(answer.as_bytes()).await.unwrap();
            }
            Ok(())
        };
        let bucket = Bucket::new(&bucket).unwrap();
        assert_eq!(tokio::try_join!(bucket.names(), serve).unwrap().0, ["ours"]);
    }

    #[tokio::test]
    async fn an_endpoint_can_have_the_bucket_in_its_host() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut bucket = S3Bucket::new("127", "id", "secret");
        bucket.endpoint = Some(format!("http://{{bucket}}.0.0.1:{}", listener.local_addr().unwrap().port()));
        let bucket = Bucket::new(&bucket).unwrap();
        let mut beginning = [0; 6];
        tokio::select! {
            listed = bucket.names() => panic!("nothing has answered: {listed:?}"),
            _ = async { listener.accept().await.unwrap().0.read_exact(&mut beginning).await } => {}
        }
        assert_eq!(&beginning, b"GET /?");
    }
}
