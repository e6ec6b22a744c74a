//! The machine of a client that caches loses its power. Writes to what it cached wait for its lease, and no others do,
//! under the same leader and under the next one (guarantees C-1, C-3).

use std::time::Duration;

use bramah_client::{Error, Route};
use bramah_machine::NEWEST_VERSION;
use bramah_wire::transport::{Timeouts, channel};
use bramah_wire::v1;
use bramah_wire::v1::bramah_client::BramahClient;
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::Storm;
use super::application::Application;

const CACHED: &str = "/silent-cache/file";
const OTHER: &str = "/not-silent";
/// A write that waits for nobody takes less, and one that waits for a lease more.
const PROMPT: Duration = Duration::from_secs(1);
/// Each step happens within this time.
const LIMIT_MS: u64 = 20_000;
/// A healthy cell has another leader after this time.
const HAND_OVER_MS: u64 = 500;

pub(super) type Verdict = Result<(), String>;

impl Storm {
    /// Does the trial in a cell that has caching, and whose replicas are close enough to tell the times apart.
    pub fn write_past_silent_cache(&mut self, fault: &'static str) {
        let is_newest =
            self.members().filter_map(|it| it.cell()).any(|it| it.status().version == NEWEST_VERSION);
        if self.plan.far_apart || !is_newest {
            return;
        }
        for changes_leader in [false, true] {
            self.wait_for_recovery("before a cache falls silent");
            let (filled, is_filled) = oneshot::channel();
            let host = self.start_client(None, |application| fill_cache(application, filled));
            let verdict = self.wait_for_verdict(is_filled).and_then(|()| {
                self.engine.cut_power(host);
                if let Some(leader) = self.leader().filter(|_| changes_leader) {
                    self.hand_over(leader);
                    self.run_for(HAND_OVER_MS);
                }
                let has_slow_syncs = self.sync_ms > 0;
                let (written, is_written) = oneshot::channel();
                let at = self.leader();
                self.start_client(at, |application| async move {
                    drop(written.send(write(application, has_slow_syncs).await))
                });
                self.wait_for_verdict(is_written)
            });
            match verdict {
                Ok(()) => self.fired(fault),
                Err(why) => {
                    self.watch.report(format!("beside a silent cache (new leader: {changes_leader}), {why}"))
                }
            }
        }
    }

    pub(super) fn wait_for_verdict(&mut self, mut verdict: oneshot::Receiver<Verdict>) -> Verdict {
        let limit = self.now_ms() + LIMIT_MS;
        while verdict.is_empty() && self.now_ms() < limit {
            self.run_for(50);
        }
        verdict.try_recv().unwrap_or_else(|_| Err(format!("a client was not done within {LIMIT_MS} ms")))
    }
}

async fn fill_cache(application: Application, filled: oneshot::Sender<Verdict>) {
    let client = application.connect(Route::Any, &mut StdRng::seed_from_u64(application.seed)).await;
    let filling = async {
        let cache = client.cache("/silent-cache").await?;
        loop {
            let misses = cache.usage().misses;
            cache.exists(CACHED).await?;
            if cache.usage().misses == misses {
                return Ok::<_, Error>(cache);
            }
        }
    };
    let cache = filling.await;
    let _ = filled.send(cache.as_ref().map(drop).map_err(|error| format!("it could not be filled: {error}")));
    std::future::pending().await
}

async fn write(application: Application, has_slow_syncs: bool) -> Verdict {
    let client = application.connect(Route::Leader, &mut StdRng::seed_from_u64(application.seed)).await;
    let second = Duration::from_secs(1);
    let timeouts =
        Timeouts { connect: second, keep_alive_interval: 9 * second, keep_alive_timeout: 9 * second };
    let connection = channel(application.transport.clone(), &application.addresses[0], timeouts).await;
    let connection = connection.map_err(|error| error.to_string())?;
    let began = Instant::now();
    // Calls without a session that arrive together usually share a submission.
    let single = async |path: &str, deadline_ms| {
        let set = v1::SetContents { path: path.to_owned(), parents: true, ..Default::default() };
        let operation = Some(v1::Operation { operation: Some(v1::operation::Operation::SetContents(set)) });
        let request = v1::CallRequest { operation, deadline_ms, ..Default::default() };
        let reply = BramahClient::new(connection.clone()).call(request).await.ok();
        (reply.and_then(|reply| reply.into_inner().outcome?.outcome), began.elapsed())
    };
    let later = async {
        sleep(Duration::from_millis(100)).await;
        client.set(OTHER, "later").await
    };
    let ((_, held_for), (_, other_took), (impatient, _), first, later) = tokio::join!(
        single(CACHED, 0),
        single(OTHER, 0),
        single(CACHED, 200),
        client.set(CACHED, "first").parents(),
        later
    );
    client.close().await;
    if other_took > PROMPT || held_for < PROMPT {
        return Err(format!("a write to its file took {held_for:?}, and one to another file {other_took:?}"));
    }
    // Its deadline may pass while it still waits for the disks.
    let says_why = |failure: &v1::Failure| has_slow_syncs || failure.message.contains("caches the node");
    match (impatient, first, later) {
        (Some(v1::outcome::Outcome::Failure(failure)), Ok(first), Ok(later))
            if says_why(&failure) && first.revision < later.revision =>
        {
            Ok(())
        }
        answers => Err(format!("an impatient caller and the two writes of a session got {answers:?}")),
    }
}
