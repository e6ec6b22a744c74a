//! Looks up the host name of a member in the background. The last good answer is kept, so no connection and no
//! election waits for DNS once it has answered.

use std::pin::pin;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::connection::Target;
use super::link::Link;

/// The pause between look-ups while the link is down, or the look-ups fail.
const SHORT_PAUSE: Duration = Duration::from_millis(500);

/// The pause between look-ups otherwise.
const LONG_PAUSE: Duration = Duration::from_secs(30);

/// A look-up that takes longer is reported as slow.
const SLOW: Duration = Duration::from_secs(2);

/// A look-up is abandoned after this. It is long because an abandoned look-up keeps its thread.
const LOOKUP_LIMIT: Duration = Duration::from_secs(30);

/// How many addresses of one name are tried.
const MAX_ADDRESSES: usize = 16;

/// A peer address, and the socket addresses to which it last resolved.
pub(super) struct Resolver {
    pub(super) address: String,
    resolved: Mutex<Vec<String>>,
    problem: Mutex<Option<String>>,
}

impl Resolver {
    pub(super) fn new(address: String) -> Self {
        Self { address, resolved: Mutex::default(), problem: Mutex::default() }
    }

    pub(super) fn targets(&self) -> Vec<Target> {
        let target = |resolved: &String| Target { address: self.address.clone(), resolved: resolved.clone() };
        self.resolved.lock().iter().map(target).collect()
    }

    /// Why the latest look-up gave no address.
    pub(super) fn problem(&self) -> Option<String> {
        self.problem.lock().clone()
    }

    /// Runs for as long as it is polled. `news` is notified of each outcome.
    pub(super) async fn run(&self, link: &Link, news: &Notify) {
        loop {
            let mut lookup = pin!(timeout(LOOKUP_LIMIT, link.local.world.transport.resolve(&self.address)));
            let answer = match timeout(SLOW, &mut lookup).await {
                Ok(answer) => answer,
                Err(_) => {
                    self.report(link, news, Some(format!("takes longer than {} s", SLOW.as_secs())));
                    lookup.await
                }
            };
            let problem = match answer {
                Ok(Ok(resolved)) if resolved.is_empty() => Some("found no address".to_owned()),
                Ok(Ok(mut resolved)) => {
                    resolved.truncate(MAX_ADDRESSES);
                    *self.resolved.lock() = resolved;
                    None
                }
                Ok(Err(error)) => Some(format!("failed: {error}")),
                Err(_) => Some(format!("got no answer within {} s", LOOKUP_LIMIT.as_secs())),
            };
            let has_failed = problem.is_some();
            self.report(link, news, problem);
            sleep(SHORT_PAUSE).await;
            if !has_failed {
                let _ = timeout(LONG_PAUSE, link.down()).await;
            }
        }
    }

    fn report(&self, link: &Link, news: &Notify, problem: Option<String>) {
        let problem = problem.map(|problem| format!("the look-up of {} {problem}", self.address));
        if link.address() == self.address {
            link.lookup_problem.lock().clone_from(&problem);
        }
        *self.problem.lock() = problem;
        news.notify_one();
    }
}
