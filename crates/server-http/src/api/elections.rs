//! Elections, in the same files as those of the client library and of `bramah elect`.

use bramah_cell::{Interest, Kinds};
use bramah_machine::{Extent, MAX_CONTENTS_BYTES, Path, Principal, Refusal, SessionId, State};
use bramah_server_front::reports::metrics::RequestKind;
use bramah_wire::election;
use bramah_wire::v1;
use bramah_wire::v1::failure::Code;
use bramah_wire::v1::operation::Operation;
use bramah_wire::v1::outcome::Outcome;
use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::locks::{AcquireOptions, ReleaseOptions, acquire, release, wait_time};
use crate::call::{Arrival, Call};
use crate::fencing;
use crate::problem::{Problem, Result};
use crate::route::Route;

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new("POST /v1/elections/{path}", campaign)
            .named("campaign", "Campaign for leadership, and publish the body as the leader's value")
            .in_session(),
        Route::new("DELETE /v1/elections/{path}", release)
            .urgent()
            .named("resign", "Resign, or stop campaigning")
            .in_session(),
        Route::new("GET /v1/elections/{path}", observe)
            .named("observe", "Read the current leader, or wait for a change"),
    ]
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct CampaignOptions {
    /// How long to wait for leadership, in milliseconds.
    #[schemars(range(max = 60_000))]
    wait_ms: u32,
    /// Remain a candidate after the wait times out, so that the next request continues to wait.
    keep_place: bool,
    /// If the leader's session expires, there is no leader for this many milliseconds. At most 60000.
    lock_delay_ms: u32,
    /// Who campaigns within the session; at most 64 bytes.
    owner: String,
}

#[derive(Serialize, JsonSchema)]
struct Leadership {
    /// Greater than all earlier terms, as long as the election file exists.
    term: u64,
    /// A fencing token that proves the leadership to others.
    sequencer: String,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct ObserveOptions {
    /// The last term that the caller has seen, or 0 for no leader.
    term: u64,
    /// How long to wait for the term to change, in milliseconds.
    #[schemars(range(max = 60_000))]
    wait_ms: u32,
}

#[derive(Serialize, JsonSchema)]
struct Election {
    leader: Option<Elected>,
}

#[derive(Serialize, JsonSchema)]
struct Elected {
    term: u64,
    /// The leader's value, or null if it is not text. The election file contains the raw bytes after its first line.
    value: Option<String>,
    session: u64,
}

async fn campaign(mut call: Call, options: CampaignOptions, value: Bytes) -> Result<Leadership> {
    let max_bytes = MAX_CONTENTS_BYTES - election::encode(u64::MAX, &[]).len();
    if value.len() > max_bytes {
        return Err(Problem::new(
            Code::TooLarge,
            format!("a leader's value can have at most {max_bytes} bytes"),
        ));
    }
    let CampaignOptions { wait_ms, keep_place, lock_delay_ms, owner } = options;
    let options = AcquireOptions { wait_ms, keep_place, lock_delay_ms, owner, ..AcquireOptions::default() };
    let sequencer = acquire(&call, &options).await?;
    let leadership = Leadership { term: sequencer.generation, sequencer: sequencer.to_string() };
    let contents = election::encode(leadership.term, &value);
    let set = v1::SetContents { path: call.path.clone(), contents, ..v1::SetContents::default() };
    match call.execute(fencing::under(sequencer, Operation::SetContents(set))?).await {
        Ok(Outcome::Txn(done)) if done.held => Ok(leadership),
        Ok(_) => Err(Problem::new(
            Code::LockNotHeld,
            "the session has already lost the leadership; repeat the request",
        )),
        // The session holds the lock, and a retry publishes the value.
        Err(problem) if problem.is_temporary() => Err(problem.uncertain()),
        Err(problem) => {
            // A candidate that can never publish must not block the others. A leader stays one with its earlier value.
            if !matches!(leader(&call.cell().view(), &Principal::superuser(), &call.node()?), Ok(Some(_))) {
                // The sequencer limits the release to the lock of this request, however late it is.
                call.arrival = Arrival::now(call.cell(), call.headers());
                release(
                    call,
                    ReleaseOptions { sequencer: Some(leadership.sequencer), owner: options.owner },
                    (),
                )
                .await
                .map_err(Problem::uncertain)?;
            }
            Err(problem)
        }
    }
}

async fn observe(call: Call, options: ObserveOptions, (): ()) -> Result<Election> {
    let path = call.node()?;
    let until = Instant::now() + wait_time(&call, options.wait_ms)?;
    let kinds = Kinds::OF_THE_NODE | Kinds::LOCK_RELEASED | Kinds::LOCK_LOST;
    let (mut changes, _) =
        call.follow(Interest { number: 1, path: path.clone(), subtree: false, kinds, after: None }, false)?;
    let barrier = || call.counted(RequestKind::Read, call.barrier());
    barrier().await?;
    loop {
        let leader = {
            let state = call.cell().view();
            call.check_owned(&state, Extent::Node)?;
            leader(&state, call.principal(), &path)?
        };
        if leader.as_ref().map_or(0, |leader| leader.term) != options.term || Instant::now() >= until {
            return Ok(Election { leader });
        }
        call.wait_for(&mut changes, until).await?;
        call.unless_interrupted(barrier()).await?;
    }
}

fn leader(state: &State, principal: &Principal, path: &Path) -> Result<Option<Elected>> {
    let file = match state.permissions(principal).read(path).and_then(|node| node.contents()) {
        Err(Refusal::NotFound { .. }) => return Ok(None),
        file => file?,
    };
    let published = election::parse(&file.contents).filter(|(term, _)| *term == file.stat.lock_generation);
    let holder = state.lock(path).and_then(|lock| lock.holders().next());
    Ok(published.zip(holder).map(|((term, value), (SessionId(session), ..))| Elected {
        term,
        value: String::from_utf8(value.into()).ok(),
        session,
    }))
}
