//! Tells other cells what this one holds of them, and answers what they tell it (guarantees M-3, M-4).
//!
//! A cell cannot know that its peer has lost its past, so it repeats the declaration. One without news causes no log entry.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bramah_cell::internal::{Backoff, DUTY_LIMIT};
use bramah_machine::mirror::{Declaration, Scope};
use bramah_machine::{Command, Path, Request, State};
use bramah_server_front::audit::Sender;
use bramah_server_front::identity::authenticator::Identity;
use bramah_server_front::translate::unavailable;
use bramah_wire::mirrors::change_request::Verb;
use bramah_wire::mirrors::{ChangeRequest, Source};
use bramah_wire::v1::Failure;
use tokio::time::{Instant, sleep, timeout};

use crate::Mirrors;
use crate::asking::{addresses_of, at_source};
use crate::messages::{self, from_status, is_transient, refused};

/// How often a cell declares its holdings, and tries to reach one that is down.
const DECLARE_EVERY: Duration = Duration::from_secs(1);
/// The pause after a refusal. It is well within the lock-delay of a restored cell.
const REFUSAL_PAUSE: Duration = Duration::from_secs(10);

impl Mirrors {
    /// Runs while this replica leads.
    pub(crate) async fn declare_to_all(self: &Arc<Self>) {
        // The first entry notes a restart. If a client's call brought it about, that call would wait for the next declaration.
        if self.front.cell.read(State::has_holders) {
            let request =
                Request { identity: bramah_machine::Identity::Anonymous, command: Command::PassTime };
            let _ = self.front.cell.propose(&request, Instant::now() + DUTY_LIMIT).await;
        }
        let sources = || {
            let map = self.front.cell.read(|state| Arc::clone(state.cell_map()));
            let listed = map.cells.iter().map(|cell| cell.name.clone());
            listed.filter(|cell| self.front.cell.read(|state| state.holdings_of(cell).is_some())).collect()
        };
        crate::keep_tasks(&self.front.cell, sources, |cell| Arc::clone(self).declare_to(cell)).await;
    }

    async fn declare_to(self: Arc<Self>, cell: String) {
        let mut backoff = Backoff::up_to(DECLARE_EVERY);
        let mut reported = false;
        while let Ok(addresses) = self.front.cell.read(|state| addresses_of(state, &cell)) {
            let mut refusals = Vec::new();
            for address in &addresses {
                let Err(failure) = self.declare_at(&cell, address).await;
                refusals
                    .extend((!is_transient(&failure)).then(|| at_source(&cell, address, failure).message));
            }
            let is_refused = refusals.len() == addresses.len();
            if is_refused && !reported {
                tracing::warn!(
                    "another cell needs an upgrade or other credentials before it can learn what this one holds of it: {}",
                    refusals[0]
                );
            }
            reported = is_refused;
            sleep(if is_refused { REFUSAL_PAUSE } else { backoff.fail() }).await;
        }
    }

    async fn declare_at(&self, cell: &str, address: &str) -> Result<Infallible, Failure> {
        let mut client = self.dialer.connect(cell, address).await?;
        loop {
            // A new leader may not have applied a promotion yet.
            self.front.read_barrier(Instant::now() + DUTY_LIMIT).await?;
            let declaration = self.front.cell.read(|state| {
                addresses_of(state, cell).ok().filter(|all| all.iter().any(|one| one == address))?;
                let own = self.front.cell.name().to_owned();
                let history = state.history().id;
                Some(Declaration { cell: own, history, holdings: state.holdings_of(cell)?, seen: None })
            });
            let declaration = declaration.ok_or_else(|| unavailable("the list of cells was changed"))?;
            let request = ChangeRequest {
                verb: Verb::Declare.into(),
                source: Some(Source { cell: cell.to_owned(), scope: None }),
                declaration: Some(messages::wire_declaration(&declaration)),
                ..ChangeRequest::default()
            };
            let answer = timeout(DUTY_LIMIT, client.change(request)).await;
            answer.map_err(|_| unavailable("it did not answer in time"))?.map_err(from_status)?;
            sleep(DECLARE_EVERY).await;
        }
    }

    /// The caller has passed the read barrier.
    pub(crate) async fn take_declaration(
        &self,
        by: &Identity,
        sender: Sender,
        request: ChangeRequest,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let name = self.front.cell.name();
        self.check_name(&request.source.unwrap_or_default().cell)?;
        let declaration = messages::declaration(request.declaration.unwrap_or_default(), name)?;
        let command = self.front.cell.view().answer_declaration(name, &by.principal, &declaration);
        let Some(command) = command.map_err(|refusal| refused(&refusal))? else { return Ok(()) };
        let yielded: Vec<Scope> = command.yielded().iter().map(|holding| holding.source.clone()).collect();
        self.propose(by, command, deadline).await?;
        for scope in &yielded {
            tracing::warn!(
                "the cell {} has taken over {scope}, which is read-only here now",
                declaration.cell
            );
        }
        self.front.read_barrier(deadline).await?;
        if self.front.cell.read(State::rivals).contains(&declaration.cell) {
            tracing::warn!("the cell {} has taken over data that is still writable here", declaration.cell);
        }
        if !yielded.is_empty() {
            self.record(sender, "yield_to_cell", &Scope::Tree(Path::root()));
        }
        Ok(())
    }
}
