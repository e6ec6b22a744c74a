//! Clients that put the maximum load on a cell: it must still serve all others (guarantees S-6, G-11).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bramah_machine::{Path, State};
use bramah_wire::v1;
use bramah_wire::v1::failure::Code;
use bramah_wire::v1::operation::Operation;
use bramah_wire::v1::outcome::Outcome;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::mpsc;
use tonic::Streaming;

use super::application::OWNER;
use super::caller::Caller;
use super::{Replica, Storm, WRITE_LIMIT_MS};

/// The counter that a silent session increments, and how far: the answer to each increment is kept.
const SILENT: &str = "/silent";
const KEPT: usize = 600;
/// Maximum number of answers that are kept for all others, which have few calls under way.
const MOST_OF_OTHERS: usize = 100;
/// How long answers may be kept after their client has received them, or was killed: an extended lease and
/// some more time.
const FORGOTTEN_MS: u64 = 90_000;
/// Number of calls under way at the same time. Their answers contain two names of 4 KiB each, which is
/// together more than fits into a message between replicas.
const AT_ONCE: usize = 2_500;
/// The longest name: 16 components of 255 bytes.
const PARTS: usize = 16;
const PART_BYTES: usize = 255;
const KEEP_ALIVE: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(200);
/// How long a client puts load on a replica before others must be served there nevertheless.
const WEIGHS_MS: u64 = 1_500;

impl Storm {
    /// A client sends many commands, and then only keeps its session alive, until the storm is over.
    pub fn bring_silent_session(&mut self) {
        let replica = self.any_replica();
        self.start_client(Some(replica), |application| async move {
            let mut random = StdRng::seed_from_u64(application.seed);
            loop {
                let mut caller = Caller::new(&application, Some(OWNER), &application.addresses[0]);
                if let Some(mut session) = Session::open(&mut caller, &mut random).await {
                    let _ = session.fall_silent().await;
                }
                tokio::time::sleep(PAUSE).await;
            }
        });
    }

    /// Checks that the cell soon forgets answers that their clients have received, including those of clients
    /// that send no further commands.
    pub fn see_answers_forgotten(&mut self, fault: &'static str) {
        if !self.has_newest_version() {
            // The previous version only forgets them with the next write of the session.
            return;
        }
        let kept = |storm: &Storm| {
            let cells = storm.members().filter_map(Replica::cell);
            cells.map(|cell| cell.read(State::kept_answer_count)).max().unwrap_or(0)
        };
        let limit = self.now_ms() + FORGOTTEN_MS;
        while kept(self) > MOST_OF_OTHERS && self.now_ms() < limit {
            self.run_for(100);
        }
        let left = kept(self);
        if left > MOST_OF_OTHERS {
            self.watch.report(format!(
                "the cell still keeps {left} answers, {FORGOTTEN_MS} ms after all clients had confirmed theirs"
            ));
        }
        let counted = |state: &State| Path::parse(SILENT).is_ok_and(|path| state.node(&path).is_some());
        let came = self.members().filter_map(Replica::cell).any(|cell| cell.read(counted));
        self.fired_if(fault, came);
    }

    /// A client causes thousands of answers of the maximum size at a follower, while others write there.
    pub fn ask_for_largest_answers(&mut self, fault: &'static str) {
        let Some(follower) = self.any_follower() else { return };
        let answered = Arc::new(AtomicBool::new(false));
        let repeated = Arc::new(AtomicUsize::new(0));
        let came = Arc::clone(&answered);
        let again = Arc::clone(&repeated);
        let term = self.newest_term();
        let host = self.start_client(Some(follower), |application| async move {
            let mut random = StdRng::seed_from_u64(application.seed);
            loop {
                let mut caller = Caller::new(&application, Some(OWNER), &application.addresses[0]);
                if let Some(mut session) = Session::open(&mut caller, &mut random).await
                    && let Some(count) = session.ask_for_much().await
                {
                    again.fetch_add(count, Ordering::Relaxed);
                    came.store(true, Ordering::Relaxed);
                }
                tokio::time::sleep(PAUSE).await;
            }
        });
        self.run_for(WEIGHS_MS);
        let address = self.replicas[follower].member().1.client_address;
        self.check_writes(vec![address], "beside the largest answers ");
        let limit = self.now_ms() + WRITE_LIMIT_MS;
        while !answered.load(Ordering::Relaxed) && self.now_ms() < limit {
            self.run_for(50);
        }
        if !answered.load(Ordering::Relaxed) {
            self.watch.report("the client that asks for the largest answers gets none".to_owned());
        }
        // Without a new leader, only a broken stream between replicas loses answers, and it carries those of
        // all other callers, too.
        let lost = repeated.load(Ordering::Relaxed);
        if lost > 0 && self.newest_term() == term {
            self.watch
                .report(format!("{lost} of the largest answers were lost on their way in a healthy cell"));
        }
        self.engine.kill(host);
        self.fired(fault);
    }

    fn newest_term(&self) -> Option<u64> {
        self.members().filter_map(Replica::cell).map(|cell| cell.status().leadership.term).max()
    }
}

/// Whether this refusal was told to a copy of a call whose first answer was lost: the cell keeps long names
/// only in short.
fn is_repeated(outcome: &Outcome, path: &str) -> bool {
    let Outcome::Failure(failure) = outcome else { return false };
    failure.code() == Code::QuotaExceeded && !failure.message.starts_with(path)
}

/// The stream of a session.
struct Session {
    requests: mpsc::UnboundedSender<v1::SessionRequest>,
    replies: Streaming<v1::SessionReply>,
    calls: u64,
}

impl Session {
    async fn open(caller: &mut Caller, random: &mut StdRng) -> Option<Self> {
        let (requests, mut sent) = mpsc::unbounded_channel();
        let nonce = random.random::<[u8; 16]>().to_vec().into();
        let open = v1::OpenSession { nonce, ..v1::OpenSession::default() };
        requests.send(v1::SessionRequest { open: Some(open), ..v1::SessionRequest::default() }).ok()?;
        let sent = futures_util::stream::poll_fn(move |context| sent.poll_recv(context));
        let mut replies = caller.session(sent).await?;
        replies.message().await.ok()??.opened?;
        Some(Self { requests, replies, calls: 0 })
    }

    fn ask(&mut self, operations: impl Iterator<Item = Operation>) -> Option<()> {
        let calls = operations.map(|operation| {
            self.calls += 1;
            let operation = Some(v1::Operation { operation: Some(operation) });
            v1::SessionCall { number: self.calls, operation, ..v1::SessionCall::default() }
        });
        let calls = calls.collect();
        self.requests.send(v1::SessionRequest { calls, ..v1::SessionRequest::default() }).ok()
    }

    /// This many answers.
    async fn answers(&mut self, count: usize) -> Option<Vec<Outcome>> {
        let mut all = Vec::with_capacity(count);
        while all.len() < count {
            for answer in self.replies.message().await.ok()??.answers {
                all.push(answer.outcome?.outcome?);
            }
        }
        Some(all)
    }

    /// Confirms answers by KeepAlives alone.
    async fn fall_silent(&mut self) -> Option<()> {
        let increment =
            v1::Increment { path: SILENT.into(), delta: 1, create: true, ..v1::Increment::default() };
        self.ask(std::iter::repeat_n(Operation::Increment(increment), KEPT))?;
        self.answers(KEPT).await?;
        loop {
            let confirmed = self.calls;
            let alive = v1::SessionRequest { keep_alive: true, confirmed, ..v1::SessionRequest::default() };
            self.requests.send(alive).ok()?;
            tokio::time::sleep(KEEP_ALIVE).await;
            while let Ok(reply) = tokio::time::timeout(Duration::ZERO, self.replies.message()).await {
                reply.ok()??;
            }
        }
    }

    /// Causes refusals with the name of the node, which has the maximum length, and that of its directory,
    /// which is full. Returns how many of them only a copy of the call was told.
    async fn ask_for_much(&mut self) -> Option<usize> {
        let path = format!("/{}", "x".repeat(PART_BYTES)).repeat(PARTS);
        let create = v1::Creation { kind: v1::Kind::File.into(), parents: true, ..v1::Creation::default() };
        let mode = v1::Mode { read: true, write: true, change_acl: false };
        let open = v1::OpenNode {
            path: path.clone(),
            mode: Some(mode),
            create: Some(create),
            ..v1::OpenNode::default()
        };
        self.ask(std::iter::once(Operation::OpenNode(open)))?;
        let Some(Outcome::NodeOpened(opened)) = self.answers(1).await?.pop() else { return None };
        let directory = format!("/{}", "x".repeat(PART_BYTES)).repeat(PARTS - 1);
        self.ask(std::iter::once(Operation::SetQuota(v1::SetQuota {
            path: directory,
            nodes: None,
            bytes: Some(0),
        })))?;
        self.answers(1).await?;
        let set = v1::SetContents { contents: "too much".into(), ..v1::SetContents::default() };
        let verb = Some(v1::on_handle::Verb::SetContents(set));
        let swap = Operation::OnHandle(v1::OnHandle { handle: opened.handle, verb });
        self.ask(std::iter::repeat_n(swap, AT_ONCE))?;
        let answers = self.answers(AT_ONCE).await?;
        self.requests.send(v1::SessionRequest { end: true, ..v1::SessionRequest::default() }).ok()?;
        Some(answers.iter().filter(|answer| is_repeated(answer, &path)).count())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortened_name_shows_a_lost_answer() {
        let refusal = |code: Code, message: &str| {
            Outcome::Failure(v1::Failure {
                code: code.into(),
                message: message.to_owned(),
                ..v1::Failure::default()
            })
        };
        assert!(is_repeated(
            &refusal(Code::QuotaExceeded, "/lo…ng would take /lo…n past its quota"),
            "/long"
        ));
        assert!(!is_repeated(&refusal(Code::QuotaExceeded, "/long would take / past its quota"), "/long"));
        assert!(!is_repeated(&refusal(Code::Overloaded, "too many requests wait"), "/long"));
    }
}
