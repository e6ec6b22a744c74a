//! The HTTP API of a replica that is current.

use std::time::Duration;

use bramah_client::internal::HttpApi;
use bramah_server::internal::stores::{Page, Part, Store, StoreUsage};
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode, request};
use percent_encoding::{NON_ALPHANUMERIC, PercentEncode, percent_encode};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::cli::{EtcdUser, Shared};
use crate::command::helpers::connect::builder;
use crate::command::helpers::etcd_connection::Connection;
use crate::output::{Exit, Failure};

/// The pause before a request is repeated that the replica has refused as one too many.
const BUSY_PAUSE: Duration = Duration::from_millis(200);

#[derive(Clone)]
pub(crate) struct Api {
    connection: HttpApi,
    etcd_token: Option<String>,
    limit: Duration,
}

pub(super) fn escaped(text: &(impl AsRef<[u8]> + ?Sized)) -> PercentEncode<'_> {
    percent_encode(text.as_ref(), NON_ALPHANUMERIC)
}

pub(super) fn unavailable(message: String, may_have_been_done: bool) -> Failure {
    let (exit, next) = match may_have_been_done {
        true => (Exit::Unknown, "it may have been done: check before you try again"),
        false => (Exit::Unavailable, "nothing was done; `bramah status` shows which replicas are up"),
    };
    Failure { exit, code: "unavailable".into(), message, next: Some(next.into()) }
}

pub(super) fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Failure> {
    serde_json::from_slice(body)
        .map_err(|error| Failure::refused(format!("the answer is not that of a replica: {error}")))
}

impl Api {
    /// Connects to the first replica that can read linearizably. The addresses share the time.
    pub(crate) async fn connect(shared: &Shared, user: &EtcdUser) -> Result<Api, Failure> {
        let etcd_token = match user.user {
            Some(_) => Connection::to_cell(shared).await?.signed_in(user).await?.token,
            None => None,
        };
        let mut errors = Vec::new();
        for address in &shared.addresses {
            let probing = async {
                let connection = HttpApi::connect(&builder(shared, ""), address).await?;
                let api = Api { connection, etcd_token: etcd_token.clone(), limit: shared.timeout };
                match api.get::<Value>("consul").await {
                    Err(failure) if failure.exit == Exit::Unavailable => Err(failure.message),
                    _ => Ok(api),
                }
            };
            match timeout(shared.timeout / shared.addresses.len() as u32, probing).await {
                Ok(Ok(api)) => return Ok(api),
                Ok(Err(why)) => errors.push(format!("{address} ({why})")),
                Err(_) => errors.push(format!("{address} (no answer in time)")),
            }
        }
        Err(unavailable(format!("cannot use the cell at {}", errors.join(", ")), false))
    }

    pub(super) async fn send(
        &self,
        request: request::Builder,
        body: Bytes,
    ) -> Result<Response<Bytes>, Failure> {
        let request = request.body(body).map_err(|error| Failure::usage(error.to_string()))?;
        let deadline = Instant::now() + self.limit;
        loop {
            let response = timeout_at(deadline, self.connection.send(request.clone())).await;
            let response = response.unwrap_or_else(|_| Err(format!("no answer within {:.1?}", self.limit)));
            let response = response.map_err(|why| unavailable(why, request.method() != Method::GET))?;
            if response.status() != StatusCode::TOO_MANY_REQUESTS
                || Instant::now() + 2 * BUSY_PAUSE > deadline
            {
                return Ok(response);
            }
            sleep(BUSY_PAUSE).await;
        }
    }

    async fn call<T: DeserializeOwned>(
        &self,
        method: Method,
        route: &str,
        body: Bytes,
    ) -> Result<T, Failure> {
        let mut request = Request::builder().method(method).uri(format!("/v1/{route}"));
        if let Some(token) = &self.etcd_token {
            request = request.header("bramah-etcd-token", token);
        }
        let response = self.send(request, body).await?;
        if response.status().is_success() {
            return parse(response.body());
        }
        let problem: Value = parse(response.body())?;
        let text = |field: &str| problem[field].as_str().unwrap_or_default().to_owned();
        Err(match response.status().as_u16() {
            429 | 500.. => unavailable(text("detail"), problem["may_have_been_done"] == true),
            // Only a directory can be missing.
            404 if !route.contains("store=tree") => {
                Failure::refused("the replica is too old for this; upgrade its binary")
            }
            _ => Failure { code: text("code"), ..Failure::refused(text("detail")) },
        })
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, route: &str) -> Result<T, Failure> {
        self.call(Method::GET, route, Bytes::new()).await
    }

    /// A call that has neither arguments nor a result.
    pub(crate) async fn post(&self, route: &str) -> Result<(), Failure> {
        self.call::<Value>(Method::POST, route, Bytes::new()).await.map(drop)
    }

    /// The pages of one of a store's lists, until they have `enough` rows.
    pub(super) async fn rows<T: DeserializeOwned>(
        &self,
        list: &str,
        store: Store,
        prefix: &str,
        enough: usize,
        name: fn(&T) -> &String,
    ) -> Result<Vec<T>, Failure> {
        let route = format!("stores/{list}?store={}&prefix={}", store.name(), escaped(prefix));
        let mut rows = Vec::new();
        loop {
            let after = rows.last().map(|last| format!("&after={}", escaped(name(last)))).unwrap_or_default();
            let page: Page<T> = self.get(&format!("{route}{after}")).await?;
            let is_last = !page.more || page.rows.is_empty();
            rows.extend(page.rows);
            if is_last || rows.len() >= enough {
                return Ok(rows);
            }
        }
    }

    pub(crate) async fn usage(
        &self,
        store: Store,
        prefix: &str,
        depth: u8,
        limit: u32,
    ) -> Result<StoreUsage, Failure> {
        self.get(&format!(
            "stores/usage?store={}&prefix={}&depth={depth}&limit={limit}",
            store.name(),
            escaped(prefix)
        ))
        .await
    }

    pub(crate) async fn quotas(&self, store: Store) -> Result<Vec<Part>, Failure> {
        self.rows("quotas", store, "", usize::MAX, |part: &Part| &part.name).await
    }

    pub(crate) async fn set_quota(&self, store: Store, quota: &Part) -> Result<(), Failure> {
        let body = json!({ "store": store.name(), "prefix": quota.name, "max_entries": quota.max_entries, "max_bytes": quota.max_bytes });
        self.call::<Value>(Method::PUT, "stores/quotas", body.to_string().into()).await.map(drop)
    }
}

/// What several stores have answered. One that cannot be shown is reported, and hides no other.
pub(crate) struct Answers<T> {
    pub(crate) shown: Vec<(Store, T)>,
    pub(crate) not_shown: Vec<(Store, Failure)>,
}

impl<T> Default for Answers<T> {
    fn default() -> Self {
        Answers { shown: Vec::new(), not_shown: Vec::new() }
    }
}

impl<T> Answers<T> {
    pub(crate) async fn of<'a, F: Future<Output = Result<T, Failure>>>(
        api: &'a Result<Api, Failure>,
        stores: &[Store],
        ask: impl Fn(&'a Api, Store) -> F,
    ) -> Self {
        let mut answers = Answers::default();
        for &store in stores {
            let answer = match api {
                Ok(api) => ask(api, store).await,
                Err(failure) => Err(failure.clone()),
            };
            match answer {
                Ok(answer) => answers.shown.push((store, answer)),
                Err(failure) => answers.not_shown.push((store, failure)),
            }
        }
        answers
    }

    /// Fails if no store has answered.
    pub(crate) fn or_failure(mut self) -> Result<Self, Failure> {
        self.not_shown.pop_if(|_| self.shown.is_empty()).map_or(Ok(self), |(_, failure)| Err(failure))
    }

    /// A line for each store that is not shown.
    pub(crate) fn remarks(&self) -> impl Iterator<Item = String> {
        self.not_shown
            .iter()
            .map(|(store, failure)| format!("the store {} is not shown: {}", store.name(), failure.message))
    }

    /// Adds the stores that are not shown to the output of a command.
    pub(crate) fn report_missing(&self, text: &mut String, json: &mut Value) {
        text.extend(self.remarks().map(|remark| format!("\n{remark}")));
        json["not_shown"] = self
            .not_shown
            .iter()
            .map(|(store, it)| json!({ "store": store.name(), "why": it.message }))
            .collect();
    }
}
