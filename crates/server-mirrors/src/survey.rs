//! Asks the source of a mirror about itself.

use bramah_machine::internal::consul;
use bramah_machine::mirror::{Mirror, Scope, Summary};
use bramah_server_front::translate::invalid;
use bramah_wire::mirrors::{MirrorStatus, Source};
use bramah_wire::v1::Failure;
use tokio::time::Instant;

use crate::Mirrors;
use crate::asking::{addresses_of, ask_any};
use crate::messages::{self, decode, from_status, wire_source};

/// What one replica of a source has answered.
pub(crate) struct Survey {
    pub(crate) address: String,
    pub(crate) summary: Summary,
    /// The mirrors by which the source itself copies the data.
    pub(crate) mirrors: Vec<MirrorStatus>,
    pub(crate) is_of_consul: bool,
}

impl Mirrors {
    /// Whether a scope of this cell looks like Consul's keys.
    pub(crate) fn is_of_consul(&self, scope: &Scope) -> bool {
        matches!(scope, Scope::Tree(path) if consul::folder_of(path).is_some())
            && self.front.cell.read(|state| consul::table(state).is_some())
    }

    /// Asks the replicas that the list of cells has.
    pub(crate) async fn survey(
        &self,
        cell: &str,
        source: &Scope,
        deadline: Instant,
    ) -> Result<Survey, Failure> {
        let addresses = self.front.cell.read(|state| addresses_of(state, cell))?;
        self.survey_among(wire_source(cell, source), addresses, deadline).await
    }

    /// The first answer from any of these addresses.
    pub(crate) async fn survey_among(
        &self,
        source: Source,
        addresses: Vec<String>,
        deadline: Instant,
    ) -> Result<Survey, Failure> {
        let source = &source;
        let ask = |address: String| async move { self.survey_at(source.clone(), &address).await };
        ask_any(&source.cell, addresses, deadline, ask).await
    }

    pub(crate) async fn survey_at(&self, source: Source, address: &str) -> Result<Survey, Failure> {
        let mut client = self.dialer.connect(&source.cell, address).await?;
        let answer = client.summarize(source).await.map_err(from_status)?.into_inner();
        Ok(Survey {
            address: address.to_owned(),
            summary: decode(&answer.summary)?,
            mirrors: answer.mirrors,
            is_of_consul: answer.is_of_consul,
        })
    }

    /// Refuses a source that copies the mirror's own target. The state finds cycles by histories, but a restore changes those.
    pub(crate) fn check_no_cycle(
        &self,
        Mirror { target, cell, .. }: &Mirror,
        survey: &Survey,
    ) -> Result<(), Failure> {
        let sources = survey.mirrors.iter().filter_map(|mirror| messages::source(mirror.source.clone()).ok());
        if sources.into_iter().any(|(name, scope)| name == self.front.cell.name() && scope.overlaps(target)) {
            return Err(invalid(&format!(
                "the cell {cell} itself mirrors {target} from this one, so nobody can write it; compare both with `bramah \
                 mirror diff`, and run `bramah mirror promote` in the cell whose data is to stay"
            )));
        }
        Ok(())
    }
}
