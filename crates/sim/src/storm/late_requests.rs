//! What is tried at a follower with a slow link to its leader: requests that their client has given up on, and tokens that
//! the follower does not know yet, or that have ended.

use std::time::Duration;

use bramah_etcd::{Client, Code, Status, methods, pb};
use bramah_machine::internal::ACCESS_VERSION;
use bramah_server::EtcdOptions;
use serde_json::json;
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::Storm;
use super::application::{Application, OWNER};
use super::http::Http;
use super::silent_cache::Verdict;

/// The places of the two replicas among the addresses of a client.
const LEADER: usize = 0;
const FOLLOWER: usize = 1;

/// The delay of the link, in which a client can give up, retry and go on.
const LAG_MS: u64 = 1_500;
const PATIENCE: Duration = Duration::from_millis(300);

impl Storm {
    /// HTTP requests reach the leader after their retries, and after the next requests of their client.
    pub fn overtake_requests(&mut self, fault: &'static str) {
        let lock = self.try_at_slow_follower(true, late_lock);
        let done = lock && self.try_at_slow_follower(true, late_registration);
        self.fired_if(fault, done);
    }

    /// Tokens are issued, revoked and used while a follower lags, and one expires under a watch.
    pub fn end_tokens(&mut self, fault: &'static str) {
        let done =
            self.try_at_slow_follower(false, revoked_token) && self.try_at_slow_follower(false, etcd_user);
        self.fired_if(fault, done);
    }

    /// Delays what a follower sends to the leader, or what it receives. Returns whether the trial ran and succeeded.
    fn try_at_slow_follower<W>(&mut self, is_to_leader: bool, trial: impl FnOnce(Application) -> W) -> bool
    where
        W: Future<Output = Verdict> + Send + 'static,
    {
        // Otherwise the leader itself would be slow.
        let can_try = self.has_newest_version()
            && self.voters().len() >= 3
            && self.sync_ms == 0
            && !self.plan.far_apart;
        let (Some(leader), Some(follower), true) = (self.leader(), self.any_follower(), can_try) else {
            return false;
        };
        let (from, to) = if is_to_leader { (follower, leader) } else { (leader, follower) };
        self.change_links(&[from], &[to], |link| link.delay_ms = (LAG_MS, LAG_MS));
        let addresses =
            [leader, follower].map(|replica| self.replicas[replica].member().1.client_address).into();
        let (done, verdict) = oneshot::channel();
        let host = self.start_client(None, |application| {
            let trial = trial(Application { addresses, ..application });
            async move { drop(done.send(trial.await)) }
        });
        let verdict = self.wait_for_verdict(verdict);
        self.engine.kill(host);
        let usual = self.network().usual();
        self.change_links(&[from], &[to], |link| *link = usual);
        self.wait_for_recovery("after a slow link");
        verdict.map_err(|why| self.watch.report(format!("at a follower with a slow link, {why}"))).is_ok()
    }
}

fn expect(holds: bool, why: impl FnOnce() -> String) -> Verdict {
    if holds { Ok(()) } else { Err(why()) }
}

async fn session(application: &Application) -> Result<Http<'_>, String> {
    let owner = Http::with_token(application, &application.key.token(OWNER));
    let opened = owner.must(LEADER, "POST /v1/sessions", "").await?;
    // The follower learns of it.
    sleep(PATIENCE).await;
    Ok(owner.with("bramah-session", opened["session"].as_str().unwrap_or_default()))
}

async fn wall_clock_s(application: &Application, place: usize) -> Result<u64, String> {
    let owner = Http::with_token(application, &application.key.token(OWNER));
    Ok(owner.must(place, "GET /v1/status", "").await?["time_ms"].as_u64().unwrap_or(0) / 1_000)
}

async fn late_lock(application: Application) -> Verdict {
    let session = session(&application).await?;
    let going_on = async {
        sleep(PATIENCE).await;
        session.must(LEADER, "POST /v1/locks/late", "").await?;
        session.must(LEADER, "DELETE /v1/locks/late", "").await
    };
    let (late, released) = tokio::join!(session.ask(FOLLOWER, "POST /v1/locks/late", ""), going_on);
    released?;
    let held = session.must(LEADER, "POST /v1/session/keep-alive", "").await?;
    session.must(LEADER, "DELETE /v1/session", "").await?;
    expect(held["locks"] == json!([]), || format!("a session got a lock after it had released it: {late:?}"))
}

async fn late_registration(application: Application) -> Verdict {
    const REGISTER: &str = "PUT /v1/services/late/one";
    let session = session(&application).await?;
    let [passing, critical] =
        ["passing", "critical"].map(|it| json!({ "address": "h", "port": 1, "health": it }).to_string());
    let going_on = async {
        sleep(PATIENCE).await;
        session.must(LEADER, REGISTER, &passing).await?;
        session.must(LEADER, REGISTER, &critical).await
    };
    let (late, changed) = tokio::join!(session.ask(FOLLOWER, REGISTER, &passing), going_on);
    changed?;
    let found = session.must(LEADER, "GET /v1/services/late", "").await?;
    session.must(LEADER, "DELETE /v1/session", "").await?;
    expect(found["instances"][0]["health"] == "critical", || {
        format!("a late request undid a later one: {late:?}")
    })
}

async fn is_refused_by_follower(application: &Application, token: &str) -> Verdict {
    let dismissed = Http::with_token(application, token);
    let (read, written) = tokio::join!(
        dismissed.ask(FOLLOWER, "GET /v1/nodes/", ""),
        dismissed.ask(FOLLOWER, "PUT /v1/files/dismissed", "")
    );
    expect([&read, &written].iter().all(|answer| !matches!(answer, Some((200, _)))), || {
        format!("a revoked token got {read:?} and {written:?}")
    })
}

async fn revoked_token(application: Application) -> Verdict {
    let owner = Http::with_token(&application, &application.key.token(OWNER));
    let token = application.key.token("dismissed");
    // The list of revoked tokens would close the keyspace to the applications.
    owner.must(LEADER, "PUT /v1/files/acl/etcd", OWNER).await?;
    owner.must(LEADER, "POST /v1/tokens/revoke", &json!({ "token": token }).to_string()).await?;
    is_refused_by_follower(&application, &token).await?;
    let status = owner.must(LEADER, "GET /v1/status", "").await?;
    let mut versions = status["replicas"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|it| it["figures"]["cell_version"].as_u64());
    if versions.any(|version| version >= u64::from(ACCESS_VERSION)) {
        owner.must(LEADER, "PUT /v1/files/acl/revoked-tokens", "generation 1 lost").await?;
        is_refused_by_follower(&application, &application.key.token("lost")).await?;
    }

    let now_s = wall_clock_s(&application, LEADER).await?;
    let guest = Http::with_token(&application, &application.key.token_until("guest", now_s + 5));
    let watched = guest.ask(LEADER, "GET /v1/watch/nothing", "").await;
    let has_ended = matches!(&watched, Some((200, events)) if events.contains("unauthenticated"));
    expect(has_ended, || format!("a watch whose token expired got {watched:?}"))
}

async fn etcd_user(application: Application) -> Verdict {
    // A token has ended at once for a replica whose wall clock is ahead by its lifetime.
    let ends_s = wall_clock_s(&application, LEADER).await? + EtcdOptions::default().token_lifetime.as_secs();
    let may_end = wall_clock_s(&application, FOLLOWER).await? + 60 > ends_s;
    let failed = |status: Status| format!("a call of etcd's Auth failed: {status}");
    let connect = async |place: usize| {
        Client::connect(&*application.transport, &application.addresses[place]).await.map_err(failed)
    };
    let leader = connect(LEADER).await?;
    let follower = connect(FOLLOWER).await?;
    let owner = leader.with_token(&application.key.token(OWNER)).map_err(failed)?;
    let password = |password: &str| pb::Password {
        name: "root".into(),
        password: password.into(),
        ..Default::default()
    };
    let read = async |token: &str, serializable| {
        let request = pb::RangeRequest { key: "any".into(), serializable, ..Default::default() };
        follower.with_token(token)?.call(methods::RANGE, &request).await.map(drop)
    };
    let trying = async {
        owner.call(methods::ROLE_ADD, &pb::Name { name: "root".into() }).await?;
        for name in ["root", OWNER] {
            let user =
                pb::UserAddRequest { name: name.into(), password: "first".into(), ..Default::default() };
            owner.call(methods::USER_ADD, &user).await?;
            owner
                .call(
                    methods::USER_GRANT_ROLE,
                    &pb::GrantRoleRequest { user: name.into(), role: "root".into() },
                )
                .await?;
        }
        owner.call(methods::AUTH_ENABLE, &pb::Empty {}).await?;
        let token = leader.call(methods::AUTHENTICATE, &password("first")).await?.token;
        let new = read(&token, true).await;
        owner.call(methods::USER_CHANGE_PASSWORD, &password("second")).await?;
        let old = read(&token, false).await;
        owner.call(methods::AUTH_DISABLE, &pb::Empty {}).await?;
        Ok((new, old))
    };
    let (new, old) = trying.await.map_err(failed)?;
    let is_accepted = may_end || new.as_ref().err().is_none_or(|status| status.code == Code::Unavailable);
    expect(is_accepted && old.is_err(), || {
        format!("a new token got {new:?}, and after its password had changed {old:?}")
    })
}
