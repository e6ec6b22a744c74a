//! A client of the HTTP API, which sends each request to several replicas.

use std::time::Duration;

use futures_util::future::join_all;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{sleep, timeout};

use super::Storm;
use super::application::{Application, OWNER};
use super::locks::pause;
use super::observations::KEYLESS;

/// Longer than a replica takes to give up.
const ANSWER_LIMIT: Duration = Duration::from_secs(12);

/// The headers of a client.
#[derive(Clone)]
pub(super) struct Http<'a> {
    application: &'a Application,
    headers: String,
}

impl<'a> Http<'a> {
    pub(super) fn with_token(application: &'a Application, token: &str) -> Self {
        Self { application, headers: format!("authorization: Bearer {token}\r\n") }
    }

    pub(super) fn with(&self, name: &str, value: &str) -> Self {
        Self { headers: format!("{}{name}: {value}\r\n", self.headers), ..*self }
    }

    /// The status and the body from the address at this place; `None` if there was no complete answer.
    pub(super) async fn ask(&self, place: usize, request: &str, body: &str) -> Option<(u16, String)> {
        let asking = async {
            let stream = self.application.transport.connect(&self.application.addresses[place]).await.ok()?;
            exchange(stream, request, &self.headers, body).await.map(|(status, _, body)| (status, body))
        };
        timeout(ANSWER_LIMIT, asking).await.ok()?
    }

    /// The same for a request that must succeed.
    pub(super) async fn must(&self, place: usize, request: &str, body: &str) -> Result<Value, String> {
        match self.ask(place, request, body).await {
            Some((200, body)) => Ok(serde_json::from_str(&body).unwrap_or_default()),
            answer => Err(format!("{request} got {answer:?}")),
        }
    }
}

/// Sends one request, and returns the status, the head and the body of the answer.
pub(super) async fn exchange(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    request: &str,
    headers: &str,
    body: &str,
) -> Option<(u16, String, String)> {
    let request = format!("{request} HTTP/1.0\r\n{headers}content-length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).await.ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.ok()?;
    let (head, body) = answer.split_once("\r\n\r\n")?;
    Some((head.get(9..12)?.parse().ok()?, head.to_owned(), body.to_owned()))
}

impl Storm {
    /// Runs a client that increments a counter over HTTP, with delayed copies of each request.
    pub fn count_over_http(&mut self, fault: &'static str, lasts_ms: u64) {
        let host = self.start_client(None, count);
        self.later(lasts_ms, move |storm| {
            storm.engine.kill(host);
            storm.fired(fault);
        });
    }
}

async fn count(application: Application) {
    let mut random = StdRng::seed_from_u64(application.seed);
    let owner = Http::with_token(&application, &application.key.token(OWNER));
    let request = format!("POST /v1/counters{KEYLESS}");
    while !application.stopping.load(std::sync::atomic::Ordering::Relaxed) {
        pause(&application, &mut random).await;
        let keyed = owner.with("idempotency-key", &random.random::<u64>().to_string());
        let copies = [0, 50, 1_000].map(|delay_ms| {
            (random.random_range(0..application.addresses.len()), random.random_range(0..=delay_ms))
        });
        application.observations.record_attempt(KEYLESS);
        let send = async |(place, delay_ms)| {
            sleep(Duration::from_millis(delay_ms)).await;
            keyed.ask(place, &request, "").await.filter(|(status, _)| *status == 200)
        };
        let mut answers: Vec<_> = join_all(copies.map(send)).await.into_iter().flatten().collect();
        answers.dedup();
        match answers.len() {
            0 => {}
            1 => application.observations.record_outcome(KEYLESS, true),
            _ => application
                .watch
                .report(format!("copies of an HTTP request got different answers: {answers:?}")),
        }
    }
}
