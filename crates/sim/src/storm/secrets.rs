//! One client hides data behind ACLs, and another one that may not read them tries to learn about them in
//! every possible way.
//!
//! A principal that may not read a node learns only its name and kind, and only if it may read the directory
//! (guarantee A-2). So no answer to the curious client contains a secret, and its answers about a name in a
//! directory that it cannot read are the same whether or not the node exists.

use std::time::Duration;

use bramah_client::{Client, Route, WatchEvent};
use bramah_wire::v1;
use bramah_wire::v1::failure::Code;
use bramah_wire::v1::operation::Operation;
use bramah_wire::v1::outcome::Outcome;
use bramah_wire::v1::txn_operation::Operation as Part;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::oneshot;

use super::application::{Application, OWNER};
use super::caller::Caller;

const CURIOUS: &str = "curious";
const SALARY: &str = "/salary";
const PLAN: &str = "/plan";
const VAULT: &str = "/vault";
const THERE: &str = "/vault/there";
const NEVER: &str = "/vault/never";
/// Secrets are numbers with this many digits, which no other text contains by chance.
const SECRETS: std::ops::Range<u64> = 100_000_000_000_000..1_000_000_000_000_000;
/// Maximum number of past changes that the curious client asks for: what was hidden may have been deleted
/// meanwhile.
const LOOKS_BACK: u64 = 300;
/// How long it waits for events.
const LISTENS: Duration = Duration::from_millis(400);

fn names() -> v1::AclNames {
    v1::AclNames { read: OWNER.into(), write: OWNER.into(), change_acl: OWNER.into() }
}

fn set(path: &str, contents: &str) -> v1::SetContents {
    v1::SetContents {
        path: path.into(),
        contents: contents.as_bytes().to_vec().into(),
        ..v1::SetContents::default()
    }
}

fn reset(path: &str, value: u64, create: bool) -> v1::ResetCounter {
    v1::ResetCounter { path: path.into(), value: value as i64, create, ..v1::ResetCounter::default() }
}

/// Creates a node and hides it from others in one step.
fn hidden(path: &str, made: Part) -> Operation {
    let acl = Part::SetAcl(v1::SetAcl { path: path.into(), names: Some(names()), if_generation: None });
    let then = [made, acl].map(|part| v1::TxnOperation { operation: Some(part) });
    Operation::Txn(v1::Txn { then: then.into(), ..v1::Txn::default() })
}

/// Runs both clients for as long as it is polled. `Observations` checks the answers to the curious one.
/// `by_writes`: it also tries commands that would change the nodes.
pub(super) async fn hide_and_probe(application: Application, by_writes: bool) {
    let (ready, hidden) = oneshot::channel();
    let pries = application.clone();
    let pry = async move {
        if hidden.await.is_ok() {
            pry(pries, if by_writes { QUESTIONS } else { READS }).await;
        }
    };
    let leavers = application.clone();
    let leave = async move {
        if by_writes {
            super::groups::admit_and_remove(leavers).await;
        }
    };
    tokio::join!(hide(application, ready), pry, leave);
}

/// Hides, changes and deletes data. First it reports that the hidden directory exists.
async fn hide(application: Application, ready: oneshot::Sender<()>) {
    let mut random = StdRng::seed_from_u64(application.seed);
    let mut owner = Caller::new(&application, Some(OWNER), &application.addresses[0]);
    let vault = Part::CreateDirectory(v1::CreateDirectory { path: VAULT.into(), parents: false });
    let acl = |path| Operation::SetContents(v1::SetContents { parents: true, ..set(path, OWNER) });
    if application.uses_consul {
        // In a cell with ACLs, Consul's keys are closed without this directory.
        let keys = v1::CreateDirectory { path: "/consul".into(), parents: true };
        until_done(&mut owner, Operation::CreateDirectory(keys)).await;
    }
    // Without the first of these, the ACLs would close the keyspace to the applications.
    for step in [acl("/acl/etcd"), acl("/acl/owner"), hidden(VAULT, vault)] {
        until_done(&mut owner, step).await;
    }
    until_done(&mut owner, Operation::SetContents(set(THERE, "a secret"))).await;
    let _ = ready.send(());
    loop {
        let secret = random.random_range(SECRETS);
        application.observations.add_secret(secret.to_string());
        tell_in_secret(&application, &mut owner, secret).await;
        tokio::time::sleep(Duration::from_millis(random.random_range(0..800))).await;
        for path in [SALARY, PLAN] {
            owner.call(Operation::Delete(v1::Delete { path: path.into(), if_generation: None })).await;
        }
        tokio::time::sleep(Duration::from_millis(random.random_range(0..400))).await;
    }
}

/// Writes a secret to nodes that are already hidden. If a node was deleted meanwhile, by a late call, this
/// does not create it again, because everybody could read it.
async fn tell_in_secret(application: &Application, owner: &mut Caller, secret: u64) {
    until_done(owner, hidden(SALARY, Part::ResetCounter(reset(SALARY, 0, true)))).await;
    owner.call(Operation::ResetCounter(reset(SALARY, secret, false))).await;
    owner.call(Operation::SetContents(set(&format!("{VAULT}/{secret}"), ""))).await;
    let Some(Outcome::Txn(made)) = until_done(owner, hidden(PLAN, Part::SetContents(set(PLAN, "")))).await
    else {
        return;
    };
    let Some(Outcome::Written(written)) = made.outcomes.into_iter().next().and_then(|first| first.outcome)
    else {
        return;
    };
    let if_generation = Some(written.generation);
    let told = v1::SetContents { if_generation, ..set(PLAN, &secret.to_string()) };
    if let Some(Outcome::Written(_)) = owner.call(Operation::SetContents(told)).await
        && let Some(Outcome::Stat(stat)) =
            owner.call(Operation::GetStat(v1::GetStat { path: PLAN.into() })).await
        && stat.length > 0
    {
        application.observations.add_secret(stat.checksum.to_string());
    }
}

/// Repeats a command until it is done, or was done before.
async fn until_done(owner: &mut Caller, operation: Operation) -> Option<Outcome> {
    loop {
        match owner.call(operation.clone()).await {
            Some(Outcome::Failure(failure)) if failure.code() == Code::AlreadyExists => return None,
            Some(Outcome::Failure(_)) | None => tokio::time::sleep(Duration::from_millis(100)).await,
            done => return done,
        }
    }
}

/// Tries the first `ways` ways to learn what is hidden.
async fn pry(application: Application, ways: usize) {
    let mut random = StdRng::seed_from_u64(application.seed ^ 1);
    let place = random.random_range(0..application.addresses.len());
    let mut curious = Caller::new(&application, Some(CURIOUS), &application.addresses[place]);
    let client = application.connect_as(CURIOUS, Route::Any, &mut random).await;
    let mut newest = 1;
    loop {
        for path in ["/", VAULT] {
            let list = v1::ReadDirectory { path: path.into(), ..v1::ReadDirectory::default() };
            let told = curious.call(Operation::ReadDirectory(list)).await;
            application.observations.check_answer(&format!("a listing of {path}"), &format!("{told:?}"));
        }
        for path in [SALARY, PLAN, THERE] {
            let ask = questions(path)[random.random_range(0..ways)].clone();
            let told = curious.call(ask.clone()).await;
            application.observations.check_answer(&format!("{ask:?}"), &format!("{told:?}"));
        }
        let question = random.random_range(0..ways);
        let [there, never] = [THERE, NEVER].map(|path| questions(path)[question].clone());
        let answers = (curious.call(there.clone()).await, curious.call(never).await);
        if let (Some(there_told), Some(never_told)) = answers
            && differ(&there_told, &never_told)
        {
            application.observations.report(format!(
                "{CURIOUS} cannot read {VAULT}, but learns what is in it: about {there:?} it gets {there_told:?}, and about a node that does not exist {never_told:?}"
            ));
        }
        let after = newest.max(LOOKS_BACK) - random.random_range(0..LOOKS_BACK);
        newest = listen(&application, &client, after).await.unwrap_or(newest);
    }
}

/// Gets the events since a revision, including those of deleted nodes. Returns the last revision.
async fn listen(application: &Application, client: &Client, after: u64) -> Option<u64> {
    let mut watch = client.watch("/").subtree().after_revision(after).await.ok()?;
    let mut newest = after;
    let until = tokio::time::Instant::now() + LISTENS;
    while let Ok(Ok(event)) = tokio::time::timeout_at(until, watch.next()).await {
        if let WatchEvent::Happened(event) = &event {
            newest = newest.max(event.revision);
        }
        application.observations.check_answer("a watch on everything", &format!("{event:?}"));
    }
    Some(newest)
}

const QUESTIONS: usize = 10;
/// The first of them only read.
const READS: usize = 4;

/// Every way to ask about a node, the same for each name.
fn questions(path: &str) -> [Operation; QUESTIONS] {
    let path = path.to_owned();
    let guard = v1::Guard { guard: Some(v1::guard::Guard::Exists(path.clone())) };
    [
        Operation::GetStat(v1::GetStat { path: path.clone() }),
        Operation::GetContents(v1::GetContents { path: path.clone() }),
        Operation::GetCounter(v1::GetCounter { path: path.clone() }),
        Operation::GetQuota(v1::GetQuota { path: path.clone() }),
        Operation::Delete(v1::Delete { path: path.clone(), if_generation: None }),
        Operation::DeleteTree(v1::DeleteTree { path: path.clone() }),
        Operation::SetAcl(v1::SetAcl { path: path.clone(), names: Some(names()), if_generation: Some(99) }),
        Operation::SetQuota(v1::SetQuota { path: path.clone(), nodes: None, bytes: None }),
        Operation::SetContents(v1::SetContents { if_generation: Some(99), ..set(&path, "") }),
        Operation::Txn(v1::Txn { guards: vec![guard], ..v1::Txn::default() }),
    ]
}

/// Whether two answers reveal which of two nodes exists. An unavailable cell reveals nothing.
fn differ(there: &Outcome, never: &Outcome) -> bool {
    let passing = [Code::Unavailable, Code::DeadlineExceeded, Code::Overloaded, Code::NoSpace];
    let is_passing =
        |told: &Outcome| matches!(told, Outcome::Failure(failure) if passing.contains(&failure.code()));
    !is_passing(there)
        && !is_passing(never)
        && format!("{there:?}").replace(THERE, "") != format!("{never:?}").replace(NEVER, "")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(code: Code, message: &str) -> Outcome {
        Outcome::Failure(v1::Failure { code: code.into(), message: message.into(), ..v1::Failure::default() })
    }

    #[test]
    fn only_answers_that_tell_the_names_apart_differ() {
        let denied = |path| refused(Code::PermissionDenied, &format!("curious may not read {path}"));
        assert!(!differ(&denied(THERE), &denied(NEVER)));
        assert!(differ(&denied(THERE), &refused(Code::NotFound, &format!("there is no {NEVER}"))));
        assert!(!differ(&denied(THERE), &refused(Code::Unavailable, "nobody leads")));
    }
}
