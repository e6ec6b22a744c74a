//! Tells operators what differs between data in this cell and in another one.

use bramah_machine::State;
use bramah_machine::mirror::{Difference, Mirror, Purpose, Scope};
use bramah_server_front::translate::unavailable;
use bramah_wire::mirrors::{ChangeReply, Side};
use bramah_wire::v1::Failure;
use tokio::time::{Instant, timeout_at};

use crate::Mirrors;
use crate::asking::at_source;

const SHOWN_DIFFERENCES: usize = 100;

/// How long a comparison may take.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    /// Until a replica of the source has answered.
    pub(crate) answer: Instant,
    pub(crate) end: Instant,
}

impl Mirrors {
    /// Compares a mirror with its source, whatever history that has. If that fails, the reply still describes the mirror.
    pub(crate) async fn compare(
        &self,
        mirror: Mirror,
        limits: Limits,
    ) -> Result<(ChangeReply, Option<Failure>), Failure> {
        let view = self.front.cell.view();
        let mut reply = ChangeReply { mirror: Some(self.mirror_status(&mirror)), ..ChangeReply::default() };
        let difference =
            self.keeping_view(self.difference(view.clone(), &mirror, limits, &mut reply)).await?;
        let count = move |_: &State| {
            (reply.size, reply.deleted) = view.count_mirror(&mirror.target);
            match &difference {
                Ok(difference) => add_differences(&mut reply, &view, &mirror.target, difference),
                Err(failure) if mirror.upstream.is_empty() => reply.not_compared.clone_from(&failure.message),
                Err(failure) => {
                    reply.not_compared =
                        format!("{}; it is itself a mirror, and may lack older writes too", failure.message);
                }
            }
            (reply, difference.err())
        };
        self.compute(count).await
    }

    /// What leads from `view` to the state of the source. The reply gets what the source says about itself.
    async fn difference(
        &self,
        view: State,
        mirror: &Mirror,
        limits: Limits,
        reply: &mut ChangeReply,
    ) -> Result<Difference, Failure> {
        let Mirror { target, cell, source, .. } = mirror.clone();
        let survey = self.survey(&cell, &source, limits.answer).await?;
        reply.cycle = self.check_no_cycle(mirror, &survey).err().unwrap_or_default().message;
        reply.source_mirrors = survey.mirrors;
        let fresh = Mirror::new(0, target, cell, source, survey.summary.history);
        let found =
            timeout_at(limits.end, self.catch_up(view, &fresh, &survey.address, Purpose::Comparison)).await;
        let step = match found {
            Ok(found) => found.and_then(|found| found.ok_or_else(|| unavailable("it was restored just now"))),
            Err(_) => Err(unavailable("the comparison did not end in time")),
        };
        step.map(|(_, step)| step.difference)
            .map_err(|failure| at_source(&fresh.cell, &survey.address, failure))
    }
}

fn add_differences(reply: &mut ChangeReply, view: &State, target: &Scope, difference: &Difference) {
    reply.differences = Some(difference.items.len() as u64);
    for item in &difference.items {
        let side = match (item.is_deletion(), view.has_item(target, item)) {
            (true, _) => Side::Here,
            (false, true) => Side::Both,
            (false, false) => Side::AtSource,
        };
        reply.only_here += u64::from(side == Side::Here);
        reply.only_at_source += u64::from(side == Side::AtSource);
        if reply.differing.len() < SHOWN_DIFFERENCES {
            reply.differing.push(item.name_in(target));
            reply.push_sides(side);
        }
    }
}
