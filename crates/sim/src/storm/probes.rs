//! The light load during a lasting fault: a write and a linearizable read through each replica, once a second. The
//! calls are also checked for linearizability.

use std::sync::Arc;
use std::time::Duration;

use bramah_checkers::check::liveness::Served;
use bramah_checkers::history::{Answer, Call, Contents, Outcome, Refusal};
use bramah_wire::v1;
use bramah_wire::v1::operation::Operation;
use parking_lot::Mutex;

use super::application::{Application, OWNER};
use super::caller::Caller;
use crate::engine::now_ms;

const INTERVAL: Duration = Duration::from_secs(1);
/// More than a link passes that drops large packets.
const WRITE_BYTES: usize = 1_200;
/// The number of the first probe in the history, above those of all workers.
const FIRST_CLIENT: u32 = 1_000_000;

/// The calls that succeeded.
pub(super) type Successes = Arc<Mutex<Vec<Served>>>;

#[derive(Clone)]
struct Probe {
    application: Application,
    replica: usize,
    caller: Caller,
    successes: Successes,
}

/// Calls these replicas until the process is killed. No call waits for an earlier one.
pub(super) async fn run(application: Application, replicas: Vec<usize>, successes: Successes) {
    let probe = |replica: &usize| Probe {
        application: application.clone(),
        replica: *replica,
        caller: Caller::new(&application, Some(OWNER), &application.addresses[*replica]),
        successes: Arc::clone(&successes),
    };
    let probes: Vec<Probe> = replicas.iter().map(probe).collect();
    let pause = INTERVAL / probes.len() as u32;
    for (serial, probe) in probes.iter().cycle().enumerate() {
        tokio::spawn(probe.clone().write(serial));
        // The file that another replica has just written.
        tokio::spawn(probe.clone().read(replicas[(serial + replicas.len() - 1) % replicas.len()]));
        tokio::time::sleep(pause).await;
    }
}

impl Probe {
    async fn write(self, serial: usize) {
        let path = self.file_of(self.replica);
        let contents = format!("{serial:0WRITE_BYTES$}");
        let call = Call::set(contents.as_str());
        let set = v1::SetContents { path: path.clone(), contents: contents.into(), ..Default::default() };
        self.call(path, call, Operation::SetContents(set)).await;
    }

    async fn read(self, writer: usize) {
        let path = self.file_of(writer);
        self.call(path.clone(), Call::Get, Operation::GetContents(v1::GetContents { path })).await;
    }

    fn file_of(&self, writer: usize) -> String {
        format!("/probe-{}-{}", self.application.incarnation, writer + 1)
    }

    async fn call(mut self, path: String, call: Call, operation: Operation) {
        let is_write = !call.only_reads();
        let invoked_ms = now_ms();
        let begun =
            self.application.recorder.begin(FIRST_CLIENT + self.replica as u32 + 1, path.as_str(), call);
        let outcome = outcome_of(self.caller.call(operation).await);
        if matches!(outcome, Outcome::Answered(_)) {
            self.successes.lock().push(Served {
                replica: self.replica,
                is_write,
                invoked_ms,
                returned_ms: now_ms(),
            });
        }
        self.application.recorder.end(begun, outcome);
    }
}

fn outcome_of(reply: Option<v1::outcome::Outcome>) -> Outcome {
    use v1::outcome::Outcome as Reply;
    match reply {
        Some(Reply::Written(v1::Written { generation, revision, created, .. })) => {
            Outcome::Answered(Answer::Written { generation, revision, created })
        }
        Some(Reply::Contents(v1::FileContents { contents, stat: Some(stat), .. })) => {
            Outcome::Answered(Answer::Contents {
                contents: Contents::of(&contents),
                generation: stat.content_generation,
                revision: stat.modified_revision,
            })
        }
        Some(Reply::Failure(failure)) if failure.code() == v1::failure::Code::NotFound => {
            Outcome::Answered(Answer::Refused(Refusal::NotFound))
        }
        Some(Reply::Failure(failure)) if failure.may_have_been_done => {
            Outcome::Unknown { why: failure.message }
        }
        Some(Reply::Failure(failure)) => Outcome::NotDone { why: failure.message },
        None => Outcome::Unknown { why: "no answer".to_owned() },
        Some(other) => {
            Outcome::Answered(Answer::Refused(Refusal::Unexpected { error: format!("{other:?}") }))
        }
    }
}
