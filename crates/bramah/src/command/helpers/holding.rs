//! What a command depends on while it runs: when a lock is lost, and whether the command of a former holder
//! is still running.

use std::collections::HashSet;
use std::time::Duration;

use bramah_client::{Client, Error, Handle, LockStatus, LostReason, Sequencer, SessionEntry, SessionEvent};
use tokio::time::{Instant, sleep};

use super::PAGE;
use crate::output::Failure;

/// A wait for a lock is explained only after this long, so that a short one takes no further call.
const QUIET_WAIT: Duration = Duration::from_secs(1);
/// A free lock is usually granted within this time, and then needs no early check for former holders.
const GRANT_TIME: Duration = Duration::from_millis(50);
/// How often to check for former holders.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Even with `--wait 0s`, this much time is allowed for former holders, because this process already held the
/// lock when it found them.
const MIN_WAIT: Duration = Duration::from_secs(20);
/// From this cell version on, a deleted lock waits for its former holders, for a minute at least (guarantee L-8).
const DELAYING_VERSION: u32 = 6;
/// How much of a lock's name appears in the name of its session, which may have 256 bytes.
const MAX_NAME_BYTES: usize = 120;

/// Runs an acquisition. If that takes a while because the cell withholds the lock, this says why (guarantee L-10).
pub(crate) async fn explaining_wait<T>(client: &Client, name: &str, acquire: impl Future<Output = T>) -> T {
    let explain = async {
        let mut events = client.session_events();
        loop {
            sleep(QUIET_WAIT).await;
            if let Some(why) = withheld(client, name).await {
                eprintln!("waiting: the lock {name} is {why}");
            }
            // An embargo that begins while this process waits comes with a new leader.
            if events.next().await.is_none() {
                return std::future::pending().await;
            }
        }
    };
    tokio::select! {
        biased;
        acquired = acquire => acquired,
        never = explain => never,
    }
}

/// Why and until when the lock of a node is withheld, if it is.
pub(crate) async fn withheld(client: &Client, name: &str) -> Option<String> {
    let page = client.lock_page().below(name).limit(1).await.ok()?;
    let path = format!("{}/", in_own_cell(name));
    let covering = page
        .withheld
        .into_iter()
        .filter(|it| !it.keys && path.starts_with(&format!("{}/", it.scope.trim_end_matches('/'))));
    covering.max_by_key(|it| it.left_ms.unwrap_or(u64::MAX)).map(|it| it.message)
}

fn in_own_cell(name: &str) -> &str {
    name.strip_prefix("/ls/").and_then(|rest| rest.find('/').map(|end| &rest[end..])).unwrap_or(name)
}

/// Why a lock or leadership was lost. `expiry`: why the last session expired.
fn why(reason: &LostReason, expiry: Option<String>) -> String {
    match reason {
        LostReason::SessionExpired => {
            return format!("the session expired: {}", expiry.as_deref().unwrap_or("its lease ran out"));
        }
        LostReason::NodeDeleted => "its node was deleted",
        LostReason::HandleClosed => {
            "another cell has taken it over, which `bramah status` names, or an ACL no longer allows it"
        }
        _ => "the cell reports that it is not held",
    }
    .to_owned()
}

/// Waits until the lock is lost, or until this process cannot know whether it is, because the lease of the
/// session has run out.
pub(crate) async fn lost_or_in_jeopardy(
    client: &Client,
    status: impl Fn() -> LockStatus,
    lost: impl Future<Output = LostReason>,
) -> String {
    let mut events = client.session_events();
    let doubted = async move {
        while let Some(event) = events.next().await {
            if let SessionEvent::Jeopardy { .. } = event {
                return;
            }
        }
        std::future::pending().await
    };
    match first_doubt(doubted, status, lost).await {
        Some(reason) => why(&reason, client.expiry_reason()),
        None => "the cell cannot be reached, and the lease has expired".to_owned(),
    }
}

/// `doubted` reports later doubts; earlier ones are in the status. `None`: the lock is in jeopardy.
async fn first_doubt(
    doubted: impl Future<Output = ()>,
    status: impl Fn() -> LockStatus,
    lost: impl Future<Output = LostReason>,
) -> Option<LostReason> {
    let in_doubt = async {
        match status() {
            LockStatus::InJeopardy => {}
            LockStatus::Lost(reason) => return Some(reason),
            _ => doubted.await,
        }
        None
    };
    tokio::select! {
        reason = lost => Some(reason),
        doubt = in_doubt => doubt,
    }
}

/// The name of a lock for the name of its session: the node's canonical name, shortened if it is too long.
pub(crate) fn session_name(name: &str) -> String {
    let name = in_own_cell(name);
    let start = name.len().saturating_sub(MAX_NAME_BYTES);
    let start = (start..name.len()).find(|at| name.is_char_boundary(*at)).unwrap_or(0);
    name[start..].to_owned()
}

/// The node of a lock can be deleted while a command runs under it, and a new node of the same name has a new
/// lock, which nobody holds. Therefore a process that has got the lock waits here until the commands of
/// [former holders](is_former) have ended, before it starts its own. The returned handle marks the session as
/// one that runs a command. It needs no mark if its command `ends_in_time` after a loss, for the delay that the cell enforces.
/// `cleared` comes from [`checking_early`].
///
/// # Errors
/// If they have not ended after `wait` (`None`: no limit), or if the lock was lost meanwhile.
pub(crate) async fn wait_for_former_holders(
    client: &Client,
    name: &str,
    sequencer: &Sequencer,
    wait: Option<Duration>,
    ends_in_time: bool,
    cleared: Option<u64>,
) -> Result<Option<Handle>, Failure> {
    let client = &client.session_for(&sequencer.path).await?;
    let began = Instant::now();
    let mut former = if cleared == Some(sequencer.instance) {
        HashSet::new()
    } else {
        former_holders(client, name).await?
    };
    if former.is_empty()
        && ends_in_time
        && client.session().is_some_and(|it| it.cell_version >= DELAYING_VERSION)
    {
        return Ok(None);
    }
    while !former.is_empty() {
        if wait.is_some_and(|wait| began.elapsed() > wait.max(MIN_WAIT)) {
            let message = format!(
                "{name} was deleted and created again, and the command that ran under the old lock has not ended yet"
            );
            return Err(Failure::refused(message)
                .with_next("wait for it: `bramah session ls` shows which client runs it"));
        }
        sleep(CHECK_INTERVAL).await;
        // Sessions that appear only now did not have the lock before this process got it.
        let still = former_holders(client, name).await?;
        former.retain(|session| still.contains(session));
    }
    let mark = match client.open(name).write().await {
        // The caller may write the permits of a semaphore, but not their directory.
        Err(Error::PermissionDenied { .. }) => None,
        mark => Some(mark?),
    };
    // Every process that acquires a new lock of this name from now on sees the mark.
    client.check_sequencer(sequencer).await?;
    Ok(mark)
}

/// Looks for former holders during the wait for a lock, because that lists all sessions. If there are none, it also returns the
/// instance of the node. There can be no new ones for as long as this instance exists.
pub(crate) async fn checking_early<T>(
    client: &Client,
    name: &str,
    wait: impl Future<Output = T>,
) -> (T, Option<u64>) {
    let check = async {
        sleep(GRANT_TIME).await;
        let instance = client.stat(name).await.ok()?.instance;
        former_holders(&client.session_for(name).await.ok()?, name).await.ok()?.is_empty().then_some(instance)
    };
    let mut wait = std::pin::pin!(wait);
    tokio::select! {
        biased;
        result = &mut wait => (result, None),
        cleared = check => (wait.await, cleared),
    }
}

/// The sessions that run a command under a lock of this name and have lost it.
async fn former_holders(client: &Client, name: &str) -> Result<HashSet<u64>, Error> {
    let own = client.session().map_or(0, |session| session.session);
    let its_name = format!(", {})", session_name(name));
    let mut found = HashSet::new();
    let mut after = 0;
    loop {
        let page = match client.session_page().after(after).limit(PAGE).await {
            // A caller that may not see the sessions relies on the lock alone.
            Err(Error::PermissionDenied { .. }) => return Ok(found),
            page => page?,
        };
        let former = page.sessions.iter().filter(|session| {
            session.session != own && session.client.ends_with(&its_name) && is_former(session)
        });
        found.extend(former.map(|session| session.session));
        // An empty page that claims to have a successor would cause an endless loop.
        match page.sessions.last() {
            Some(last) if page.more => after = last.session,
            _ => return Ok(found),
        }
    }
}

/// While its command runs, a session has two handles for each lock that it holds: one on the lock and the
/// mark. For a permit, it has four: on the permit, on the directory, on the number of permits, and the mark.
/// If a lock is deleted, it is no longer held, but its handle stays.
fn is_former(session: &SessionEntry) -> bool {
    session.waiting == 0 && session.handles >= 2 * session.holding + 2
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    /// Guarantee S-4: jeopardy that began before anybody listened, and what is lost already, end the command as well.
    #[tokio::test]
    async fn what_is_in_doubt_already_is_seen() {
        let lost = || pending::<LostReason>();
        assert_eq!(first_doubt(pending(), || LockStatus::InJeopardy, lost()).await, None);
        assert_eq!(first_doubt(ready(()), || LockStatus::Held, lost()).await, None);
        let deleted = || LockStatus::Lost(LostReason::NodeDeleted);
        assert_eq!(first_doubt(pending(), deleted, lost()).await, Some(LostReason::NodeDeleted));
        let told = ready(LostReason::NodeDeleted);
        assert_eq!(first_doubt(pending(), || LockStatus::Held, told).await, Some(LostReason::NodeDeleted));
    }

    #[test]
    fn a_session_s_name_has_its_lock() {
        assert_eq!(["/a/b", "/ls/local/a/b", "/ls/berlin/a/b"].map(session_name), ["/a/b"; 3]);
        assert!(session_name(&"ä".repeat(200)).len() <= MAX_NAME_BYTES);
        assert!(session_name(&format!("{}é", "ä".repeat(200))).ends_with("äé"));
    }
}
