//! Turns the errors of the cell into those of Consul's API.

use bramah_cell::Outage;
use bramah_consul::problem::{Denied, Kind, Problem, Subject, denied, unavailable};
use bramah_machine::internal::consul::{Error, MAX_KEY_BYTES, MAX_SESSIONS};
use bramah_machine::{Path, Principal, Right};
use bramah_server_front::calls::Front;
use bramah_server_front::denial::Denial;
use bramah_server_front::translate::refused_for;
use bramah_wire::v1::Failure;
use bramah_wire::v1::failure::Code;

pub(crate) fn of_cell(failure: impl Into<Failure>) -> Problem {
    let failure: Failure = failure.into();
    let Failure { message, may_have_been_done, .. } = &failure;
    match failure.code() {
        Code::PermissionDenied => Kind::Denied.because(format_args!("Permission denied: {message}")),
        Code::Unauthenticated => Kind::Denied.because(format_args!("ACL not found: {message}")),
        code if *may_have_been_done || matches!(code, Code::Unavailable | Code::DeadlineExceeded) => {
            Kind::Unavailable { may_have_been_done: *may_have_been_done }.because(message)
        }
        Code::Overloaded => Kind::Overloaded.because(message),
        _ => Kind::Refused.because(message),
    }
}

pub(crate) fn denied_key(right: Right, key: &str) -> Problem {
    let asked = Denied { subject: Subject::Key(key.to_owned()), writes: right != Right::Read };
    let problem = denied(format_args!(
        "{right} the key {key:?}, which has the ACLs of the nearest directory in /consul"
    ));
    Problem { denied: Some(Box::new(asked)), ..problem }
}

pub(crate) fn denied_file(path: &Path) -> Problem {
    let asked = Denied { subject: Subject::File(path.to_string()), writes: true };
    Problem { denied: Some(Box::new(asked)), ..denied(format_args!("write {path}")) }
}

/// Notes a denial that is about to be sent, and adds what would help. Consul's part of the text stays in front.
pub(crate) fn explained(front: &Front, caller: &Principal, mut problem: Problem) -> Problem {
    if let Some(asked) = problem.denied.take() {
        let right = if asked.writes { Right::Write } else { Right::Read };
        let denial = match &asked.subject {
            Subject::Key(key) => Denial::of_consul_key(key, right),
            Subject::File(path) => Denial::of_node(path, right),
        };
        front.refusals.note(caller.name(), &denial);
        problem.text = format!("{}; {}", problem.text, denial.remedy(caller.name()));
    }
    problem
}

pub(crate) fn of_outage(outage: Outage) -> Problem {
    if outage.is_stall() { unavailable(outage) } else { unavailable("No cluster leader") }
}

pub(crate) fn of_table(error: Error) -> Problem {
    match error {
        Error::Steps(mut failed) => of_table(failed.swap_remove(0).1),
        Error::Mismatch(_) | Error::Delayed => Kind::Refused.because("the key is not as the request expects"),
        Error::NoSession(id) => Kind::Refused.because(format_args!("invalid session \"{id}\"")),
        Error::TooManySessions => {
            Kind::Overloaded.because(format_args!("the cell has {MAX_SESSIONS} sessions; destroy some"))
        }
        Error::TooLarge => Kind::TooLarge
            .because(format_args!("the result or a key is too large; a key may have {MAX_KEY_BYTES} bytes")),
        Error::OverQuota(prefix) => Kind::Refused.because(format_args!(
            "the keys with the prefix {prefix:?} would exceed their quota; delete some, or raise it with `bramah quota set --consul`"
        )),
        Error::Denied => denied("use one of these keys, or the session of another principal"),
        Error::Overtaken => {
            Kind::Overloaded.because("too many callers change this registration at once; try again")
        }
        Error::Rejected(rejection) => of_cell(refused_for(*rejection)),
    }
}
