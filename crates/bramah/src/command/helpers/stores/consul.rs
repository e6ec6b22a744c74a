//! Consul's API, which the client port serves to whoever calls as an agent does.

use base64::prelude::{BASE64_STANDARD, Engine};
use bramah_server::internal::{AGENT_HEADER, MAY_HAVE_BEEN_DONE};
use bytes::Bytes;
use http::{Method, Request, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::api::{Api, escaped, parse, unavailable};
use crate::output::Failure;

/// The node in whose name the calls are made. Those for keys and sessions ignore it.
const NODE: &str = "bramah command line";

pub(crate) struct Consul(pub(crate) Api);

#[derive(Serialize, Deserialize)]
pub(crate) struct ListedKey {
    /// With escapes.
    pub(crate) key: String,
    pub(crate) length: u64,
    pub(crate) flags: String,
    pub(crate) session: Option<String>,
}

#[derive(Deserialize)]
pub(crate) struct KeyPage {
    pub(crate) keys: Vec<ListedKey>,
    pub(crate) more: bool,
}

pub(crate) struct Entry {
    pub(crate) value: Bytes,
    pub(crate) flags: u64,
    pub(crate) session: Option<String>,
}

impl Consul {
    /// The answer is null if there is no such thing.
    async fn call(&self, method: Method, target: String, body: Bytes) -> Result<Value, Failure> {
        let request = Request::builder().method(method).uri(target).header(AGENT_HEADER, NODE);
        let response = self.0.send(request, body).await?;
        let text = || String::from_utf8_lossy(response.body()).replace(char::is_control, " ");
        match (response.status(), response.headers().get(MAY_HAVE_BEEN_DONE)) {
            (StatusCode::OK, _) => parse(response.body()),
            (StatusCode::NOT_FOUND, _) if response.body().is_empty() => Ok(Value::Null),
            (StatusCode::FORBIDDEN, _) => {
                Err(Failure { code: "permission_denied".into(), ..Failure::refused(text()) })
            }
            (StatusCode::TOO_MANY_REQUESTS, _) => Err(unavailable(text(), false)),
            (_, Some(may_have_been_done)) => Err(unavailable(text(), may_have_been_done == "true")),
            _ => Err(Failure::refused(text())),
        }
    }

    /// Consul's own lists have no pages, so this asks the HTTP API. Both names have escapes.
    pub(crate) async fn page(&self, prefix: &str, after: &str) -> Result<KeyPage, Failure> {
        self.0.get(&format!("consul/keys?prefix={}&after={}", escaped(prefix), escaped(after))).await
    }

    /// All keys with a prefix that the caller may read.
    pub(crate) async fn list(&self, prefix: &str) -> Result<Vec<ListedKey>, Failure> {
        let mut keys: Vec<ListedKey> = Vec::new();
        loop {
            let page = self.page(prefix, keys.last().map_or("", |last| &last.key)).await?;
            let is_last = !page.more || page.keys.is_empty();
            keys.extend(page.keys);
            if is_last {
                return Ok(keys);
            }
        }
    }

    /// Fails if the caller may not read a prefix, which a list would show as empty.
    pub(crate) async fn check_readable(&self, prefix: &[u8]) -> Result<(), Failure> {
        self.get(if prefix.is_empty() { b"-" } else { prefix }).await.map(drop)
    }

    pub(crate) async fn get(&self, key: &[u8]) -> Result<Option<Entry>, Failure> {
        let found = self.call(Method::GET, format!("/v1/kv/{}", escaped(key)), Bytes::new()).await?;
        let Some(entry) = found.get(0) else { return Ok(None) };
        let value = BASE64_STANDARD.decode(entry["Value"].as_str().unwrap_or_default());
        Ok(Some(Entry {
            value: value.map_err(|error| Failure::refused(format!("the value is damaged: {error}")))?.into(),
            flags: entry["Flags"].as_u64().unwrap_or(0),
            session: entry["Session"].as_str().map(str::to_owned),
        }))
    }

    /// Returns whether it has written the key.
    pub(super) async fn put(
        &self,
        key: &[u8],
        value: Bytes,
        flags: u64,
        only_if_absent: bool,
    ) -> Result<bool, Failure> {
        let condition = if only_if_absent { "&cas=0" } else { "" };
        Ok(self.call(Method::PUT, format!("/v1/kv/{}?flags={flags}{condition}", escaped(key)), value).await?
            == true)
    }

    pub(super) async fn delete(&self, key: &[u8], recursive: bool) -> Result<(), Failure> {
        let query = if recursive { "?recurse" } else { "" };
        self.call(Method::DELETE, format!("/v1/kv/{}{query}", escaped(key)), Bytes::new()).await.map(drop)
    }

    pub(super) async fn destroy_session(&self, id: &str) -> Result<(), Failure> {
        self.call(Method::PUT, format!("/v1/session/destroy/{}", escaped(id)), Bytes::new()).await.map(drop)
    }
}
