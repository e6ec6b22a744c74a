//! Runs the handler of each watch with the first result of its query, and after each change.

use std::sync::Arc;
use std::time::Duration;

use bramah_consul::probe::{self, Prober, Reach};
use bramah_consul::problem::{Kind, Result, invalid};
use bramah_consul::records::{Health, Probe};
use bramah_consul::request::{INDEX, TOKEN};
use bytes::Bytes;
use http::{Request, StatusCode};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::config::{Handler, Watch};
use crate::forward;
use crate::host::Host;

/// A handler that hangs would otherwise end its watch without a word.
const HANDLER_LIMIT: Duration = Duration::from_secs(600);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A reload restarts only the watches that it changes.
pub(crate) async fn run_all(host: &Arc<Host>) {
    host.until(|link| !link.is_cut_off()).await;
    let mut config = host.config.subscribe();
    let mut running = Vec::<(Watch, AbortOnDropHandle<()>)>::new();
    loop {
        let wanted = config.borrow_and_update().watches.clone();
        running.retain(|(watch, _)| wanted.contains(watch));
        for watch in wanted {
            if running.iter().all(|(other, _)| *other != watch) {
                let task = tokio::spawn(follow(Arc::clone(host), watch.clone()));
                running.push((watch, AbortOnDropHandle::new(task)));
            }
        }
        let _ = config.changed().await;
    }
}

async fn follow(host: Arc<Host>, watch: Watch) {
    let mut index = String::new();
    let mut handled = None;
    let mut is_failing = false;
    loop {
        match query(&host, &watch, &index).await {
            Ok((next, result)) => {
                is_failing = false;
                index = next;
                if handled.as_ref() != Some(&result) {
                    handle(&watch, &index, handled.insert(result)).await;
                }
            }
            Err(problem) => {
                if !std::mem::replace(&mut is_failing, true) {
                    tracing::warn!(watch = watch.name, "a watch fails, and keeps trying: {}", problem.text);
                }
                index.clear();
                sleep(RETRY_PAUSE).await;
            }
        }
    }
}

/// The next index, and the input of the handler.
async fn query(host: &Arc<Host>, watch: &Watch, index: &str) -> Result<(String, String)> {
    let request = Request::get(format!("/v1/{}&index={index}", watch.query));
    let request = request.header(TOKEN, watch.token.as_deref().unwrap_or_default());
    let response = forward::answer(host, request.body(Bytes::new()).map_err(invalid)?).await?;
    let body = String::from_utf8_lossy(response.body());
    let result = match response.status() {
        StatusCode::OK if watch.is_of_one_key => body.trim_start_matches('[').trim_end_matches(']'),
        StatusCode::OK => &body,
        StatusCode::NOT_FOUND => "null",
        _ => return Err(Kind::Refused.because(body)),
    };
    let index = response.headers().get(INDEX).and_then(|index| index.to_str().ok());
    Ok((index.ok_or_else(|| invalid("no index"))?.to_owned(), format!("{result}\n")))
}

/// As in Consul, a handler that fails is not run again before the next change.
async fn handle(watch: &Watch, index: &str, input: &str) {
    let (health, output) = match &watch.handler {
        Handler::Command(command) => {
            let variables = [("CONSUL_INDEX", index)];
            match timeout(HANDLER_LIMIT, probe::run(command, Some(input.as_bytes()), &variables)).await {
                Ok(ran) => ran.unwrap_or_else(|error| (Health::Critical, error.to_string())),
                Err(_) => (Health::Critical, format!("it was killed after {HANDLER_LIMIT:?}")),
            }
        }
        Handler::Http(definition) => {
            let mut definition = (**definition).clone();
            if let Probe::Http(request) = &mut definition.probe {
                request.body = input.to_owned();
                request.headers.insert("Content-Type".to_owned(), vec!["application/json".to_owned()]);
                request.headers.insert("X-Consul-Index".to_owned(), vec![index.to_owned()]);
            }
            Prober { reach: Reach::Anywhere, tls: None, definition }.probe().await
        }
    };
    match health {
        Health::Passing => tracing::info!(watch = watch.name, index, "the handler of a watch has run"),
        _ => tracing::error!(watch = watch.name, output, "the handler of a watch has failed"),
    }
}
