//! The health checks of a replica, which it also answers to plain HTTP clients.

use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;

use bramah_wire::transport::channel;
use tonic::body::Body as RequestBody;
use tonic::codegen::{Body, Service, http};

use super::builder::ClientBuilder;
use crate::error::{Error, with_causes};
use crate::session::link::TIMEOUTS;
use crate::session::settings::check_deadline;

/// Longer reports are cut off.
const MAX_REPORT_BYTES: usize = 16 << 10;

/// The kind of health check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum HealthCheck {
    /// Liveness: the replica is working, even if it is waiting for other replicas. A replica that fails this
    /// check must be restarted.
    Live,
    /// Readiness: the replica can serve linearizable reads now.
    Ready,
}

impl ClientBuilder {
    /// Runs a health check on the replica at `address`. No token is needed.
    ///
    /// # Errors
    /// [`Error::Unavailable`] with the reason if the check fails, or if there is no response within this
    /// builder's deadline.
    pub async fn check_health(&self, address: &str, check: HealthCheck) -> Result<(), Error> {
        check_deadline(self.deadline)?;
        let (address, transport) = self.way_to(address).await?;
        let asked = async {
            let connected = channel(transport, address, TIMEOUTS).await;
            let mut channel = connected.map_err(|error| with_causes(&error))?;
            let path = match check {
                HealthCheck::Live => "/livez",
                HealthCheck::Ready => "/readyz",
            };
            let mut request = http::Request::new(RequestBody::empty());
            *request.uri_mut() = http::Uri::from_static(path);
            poll_fn(|context| channel.poll_ready(context)).await.map_err(|error| with_causes(&error))?;
            let response = channel.call(request).await.map_err(|error| with_causes(&error))?;
            // A program without these checks answers as to an unknown gRPC method.
            if response.headers().contains_key("grpc-status") {
                return Err(format!("this replica has no {path}; upgrade its binary"));
            }
            match response.status() {
                http::StatusCode::OK => Ok(()),
                _ => Err(problems(&report(response.into_body()).await)),
            }
        };
        let answer = tokio::time::timeout(self.deadline, asked).await;
        answer.unwrap_or_else(|_| Err("no answer in time".to_owned())).map_err(|why| Error::Unavailable {
            message: format!("{address}: {why}"),
            may_have_been_done: false,
            retry_after: Duration::ZERO,
        })
    }
}

/// The text of a response, as far as it arrives.
async fn report(mut body: RequestBody) -> String {
    let mut text = Vec::new();
    while text.len() < MAX_REPORT_BYTES
        && let Some(Ok(frame)) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await
    {
        text.extend(frame.into_data().unwrap_or_default());
    }
    text.truncate(MAX_REPORT_BYTES);
    String::from_utf8_lossy(&text).into_owned()
}

/// The checks that failed, or the whole report if it does not name them.
fn problems(report: &str) -> String {
    let failed: Vec<&str> = report.lines().filter_map(|line| line.strip_prefix("[-]")).collect();
    if failed.is_empty() { report.trim_end().to_owned() } else { failed.join("; ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_failed_checks_are_named() {
        let report = "[+]replica ok\n[-]membership failed: it joins\n[-]reads failed: no leader\nfailed\n";
        assert_eq!(problems(report), "membership failed: it joins; reads failed: no leader");
        assert_eq!(problems("the rules forbid it\n"), "the rules forbid it");
    }
}
