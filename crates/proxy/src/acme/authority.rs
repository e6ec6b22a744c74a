//! HTTPS to a certificate authority, and what the headers of its responses say.

use std::cell::Cell;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use bramah_client::tls::{TlsError, client_config, roots, system_authorities};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::header::{DATE, RETRY_AFTER};
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt, Full, Limited};
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient};
use parking_lot::Mutex;

use crate::leadership::term::uptime;
use crate::time::clock::time_of_day;

pub(crate) const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";
const CONNECT_LIMIT: Duration = Duration::from_secs(10);
const CALL_LIMIT: Duration = Duration::from_secs(30);
const MAX_RESPONSE_BYTES: usize = 1 << 20;

tokio::task_local! {
    /// The seconds of `Retry-After` in the last response, which the library does not pass on.
    pub(super) static DEMANDED_PAUSE: Cell<Option<u64>>;
}

/// Where a proxy orders certificates. To order one is to agree to the authority's terms of service.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Acme {
    /// The email address of the account.
    pub contact: String,
    /// The URL of the authority's directory.
    pub directory: String,
    /// A PEM file with the authorities for that URL, in place of the system's.
    pub roots: Option<PathBuf>,
    /// How errors name this proxy, such as by its host.
    pub proxy_name: Option<String>,
}

impl Acme {
    /// Let's Encrypt.
    pub fn new(contact: impl Into<String>) -> Acme {
        Acme { contact: contact.into(), directory: LETS_ENCRYPT.into(), roots: None, proxy_name: None }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Authority {
    pub(super) settings: Acme,
    http: reqwest::Client,
    /// The last time that it has told, and the [`uptime`] then.
    told: Arc<Mutex<Option<(u64, Duration)>>>,
}

impl Authority {
    /// Blocks.
    pub(crate) fn new(settings: Acme) -> Result<Authority, TlsError> {
        let tls = client_config(
            settings.roots.as_deref().map_or_else(system_authorities, roots)?,
            None,
            &[b"http/1.1"],
        )?;
        let http = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .connect_timeout(CONNECT_LIMIT)
            .timeout(CALL_LIMIT);
        let http =
            http.https_only(true).build().map_err(|error| rustls::Error::General(error.to_string()))?;
        Ok(Authority { settings, http, told: Arc::default() })
    }

    /// The time by its clock, so that a wrong one on this machine makes no certificate due.
    pub(super) fn now(&self) -> u64 {
        self.told
            .lock()
            .map_or_else(time_of_day, |(time, then)| time + uptime().saturating_sub(then).as_secs())
    }

    fn note(&self, headers: &HeaderMap) {
        let text = |name| headers.get(name)?.to_str().ok();
        let time = |text: &str| {
            Some(httpdate::parse_http_date(text).ok()?.duration_since(UNIX_EPOCH).ok()?.as_secs())
        };
        if let Some(time) = text(DATE).and_then(time) {
            *self.told.lock() = Some((time, uptime()));
        }
        let pause = text(RETRY_AFTER)
            .and_then(|text| text.parse().ok().or_else(|| Some(time(text)?.saturating_sub(self.now()))));
        let _ = DEMANDED_PAUSE.try_with(|demanded| demanded.set(pause));
    }

    async fn call(
        self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Result<BytesResponse, Box<dyn std::error::Error + Send + Sync>> {
        let (head, body) = request.into_parts();
        let request = Request::from_parts(head, body.collect().await?.to_bytes());
        let (head, body) =
            Response::<reqwest::Body>::from(self.http.execute(request.try_into()?).await?).into_parts();
        self.note(&head.headers);
        let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await?.to_bytes();
        if let Some(outage) = outage(head.status, &body) {
            return Err(outage.into());
        }
        Ok(Response::from_parts(head, Full::new(body)).into())
    }
}

/// Describes a response that is no verdict on the request. The library sees only the body, which need not have the status.
fn outage(status: http::StatusCode, body: &[u8]) -> Option<String> {
    let problem = serde_json::from_slice::<serde_json::Value>(body).ok();
    let detail = problem.as_ref().and_then(|it| it["detail"].as_str()).map(|text| format!(": {text}"));
    let is_outage = status.is_server_error() || status.is_client_error() && problem.is_none();
    is_outage.then(|| format!("it has answered {status}{}", detail.unwrap_or_default()))
}

impl HttpClient for Authority {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, Error>> {
        let call = self.clone().call(request);
        Box::pin(async { call.await.map_err(Error::Other) })
    }
}

#[cfg(test)]
mod tests {
    use http::StatusCode;

    #[test]
    fn a_busy_authority_has_not_refused() {
        let body = br#"{"type": "urn:ietf:params:acme:error:rateLimited", "detail": "busy"}"#;
        assert!(super::outage(StatusCode::SERVICE_UNAVAILABLE, body).unwrap().ends_with(": busy"));
        assert_eq!(super::outage(StatusCode::TOO_MANY_REQUESTS, body), None);
    }
}
