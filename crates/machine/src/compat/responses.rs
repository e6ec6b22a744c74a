//! How older cell versions word and keep their responses. Sessions store these, so all replicas must agree on each byte.

use super::disguise::released;
use crate::op::Op;
use crate::results::invalid::Invalid;
use crate::results::outcome::Refusal;
use crate::results::reply::Reply;
use crate::results::response::Response;
use crate::rules::Rules;
use crate::sessions::kept;
use crate::{mirror, planted};

impl Rules {
    /// Why a command is refused that these rules lack, in the words of the replicas that have no newer ones.
    pub(crate) fn refusal_of_newer(self, op: &Op, since: u32) -> Option<Refusal> {
        match op {
            _ if self.includes(since) => None,
            // These refuse themselves, after the permissions were checked.
            Op::Plain(_) | Op::WriteMap(_) => None,
            Op::Mirror(_) => Some(mirror::malformed()),
            Op::SetCapacity(_) => Some(Refusal::Invalid(Invalid::LeadersAlone)),
            _ => Some(Refusal::invalid(format!("this command needs cell version {since}"))),
        }
    }

    /// Before cell version 7, each response has its released form.
    pub(crate) fn in_stored_form(self, response: Response) -> Response {
        match self.keeps_typed_responses() {
            true => response,
            false => Ok(Reply::Plain(released(response)?)),
        }
    }

    /// Cell version 1 has texts in place of most reasons.
    pub(crate) fn in_sent_form(self, response: Response) -> Response {
        match self.keeps_reasons_of_refusals() {
            true => response,
            false => with_text(response),
        }
    }

    /// The part of a response that is kept for copies of its request. Cell version 1 keeps all of it.
    pub(crate) fn kept_part(self, response: &Response) -> Response {
        match Rules::of(planted::version(self.version())).keeps_reasons_of_refusals() {
            true => kept::abridged(response),
            false => with_text(response.clone()),
        }
    }
}

fn with_text(response: Response) -> Response {
    response.map_err(|rejection| rejection.map_plain(Refusal::with_text))
}
