//! Tells operators what differs between data in this cell and in another one.

use bramah_machine::State;
use bramah_machine::mirror::{Difference, Mirror, Purpose, Scope};
use bramah_server_front::translate::unavailable;
use bramah_wire::mirrors::{ChangeReply, DifferencePage, Side};
use bramah_wire::v1::Failure;
use bytes::Bytes;
use tokio::time::{Instant, timeout_at};

use crate::Mirrors;
use crate::asking::at_source;

/// How many names a reply has, unless the caller asks for pages.
const SHOWN_DIFFERENCES: usize = 100;
/// The size of a page. Each takes another comparison, and gRPC clients accept 4 MiB.
const PAGE_BYTES: usize = 3 << 20;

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
        page: Option<DifferencePage>,
    ) -> Result<(ChangeReply, Option<Failure>), Failure> {
        let view = self.front.cell.view();
        let mut reply = ChangeReply { mirror: Some(self.mirror_status(&mirror)), ..ChangeReply::default() };
        let difference =
            self.keeping_view(self.difference(view.clone(), &mirror, limits, &mut reply)).await?;
        let count = move |_: &State| {
            (reply.size, reply.deleted) = view.count_mirror(&mirror.target);
            match &difference {
                Ok(difference) => add_differences(&mut reply, named(&view, &mirror.target, difference), page),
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

fn named(view: &State, target: &Scope, difference: &Difference) -> Vec<(Bytes, Side)> {
    let side = |item| match view.has_item(target, item) {
        true => Side::Both,
        false => Side::AtSource,
    };
    let named = difference
        .items
        .iter()
        .map(|item| (item.name_in(target), if item.is_deletion() { Side::Here } else { side(item) }));
    named.collect()
}

fn add_differences(reply: &mut ChangeReply, mut all: Vec<(Bytes, Side)>, page: Option<DifferencePage>) {
    let count = |wanted| all.iter().filter(|(_, side)| *side == wanted).count() as u64;
    (reply.only_here, reply.only_at_source) = (count(Side::Here), count(Side::AtSource));
    reply.differences = Some(all.len() as u64);
    all.sort_unstable();
    match page {
        None => all.truncate(SHOWN_DIFFERENCES),
        Some(DifferencePage { after, side: wanted }) => {
            all.retain(|(name, side)| {
                Some(name) > after.as_ref() && wanted.is_none_or(|it| it == i32::from(*side))
            });
            let mut bytes = 0;
            let end = all.iter().position(|(name, _)| {
                bytes += name.len() + 5;
                bytes > PAGE_BYTES
            });
            reply.more = Some(end.is_some());
            all.truncate(end.unwrap_or(usize::MAX).max(1));
        }
    }
    (reply.differing, reply.sides) = all.into_iter().map(|(name, side)| (name, i32::from(side))).unzip();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_list_each_difference_of_a_side_once() {
        let side = |number: usize| [Side::Here, Side::Both][number % 2];
        let all = Vec::from_iter(
            (0..9_000).rev().map(|number| (Bytes::from(format!("{number:01000}")), side(number))),
        );
        let (mut listed, mut pages) = (Vec::new(), 0);
        loop {
            let (mut reply, after) = (ChangeReply::default(), listed.last().cloned());
            add_differences(
                &mut reply,
                all.clone(),
                Some(DifferencePage { after, side: Some(Side::Here.into()) }),
            );
            assert_eq!((reply.only_here, reply.differences), (4_500, Some(9_000)));
            listed.extend(reply.differing);
            pages += 1;
            if reply.more == Some(false) {
                break;
            }
        }
        assert_eq!(pages, 2);
        assert!(listed.into_iter().eq((0..9_000).step_by(2).map(|number| format!("{number:01000}"))));
    }
}
