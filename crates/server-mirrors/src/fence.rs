//! Lifts the fence of a restored cell once all listed cells and all holders have shown that they took over nothing. Otherwise the operator
//! decides, with `bramah cell resume`.

use std::time::Duration;

use bramah_cell::internal::{Backoff, DUTY_LIMIT, Reminder, lift_fence, next_tick};
use bramah_machine::{CellMap, KnownCell, MAP_PATH, State};
use bramah_server_front::LOOK_EVERY;
use bramah_server_front::translate::{invalid, propose_failure, unavailable};
use bramah_wire::limits::MAX_REPLY_BYTES;
use bramah_wire::mirrors::ListRequest;
use bramah_wire::mirrors::mirrors_client::MirrorsClient;
use bramah_wire::v1::bramah_client::BramahClient;
use bramah_wire::v1::operation::Operation;
use bramah_wire::v1::outcome::Outcome;
use bramah_wire::v1::{self, CallRequest, Failure};
use futures_util::future::try_join_all;
use tokio::time::Instant;

use crate::Mirrors;
use crate::asking::ask_any;
use crate::messages::{from_status, refused};

/// The other cells are asked at least this often.
const MAX_PAUSE: Duration = Duration::from_secs(2);

impl Mirrors {
    /// Runs while this replica leads.
    pub(crate) async fn examine_fence(&self) {
        let cell = &self.front.cell;
        let mut backoff = Backoff::up_to(MAX_PAUSE);
        let mut reminder = Reminder::default();
        loop {
            if !cell.read(State::is_fenced) {
                backoff.reset();
                next_tick(cell, LOOK_EVERY).await;
            } else if let Err(Failure { message, .. }) = self.lift_if_unclaimed().await {
                if reminder.is_due() {
                    tracing::warn!("this restored cell is read-only until `bramah cell resume`: {message}");
                }
                backoff.wait().await;
            }
        }
    }

    async fn lift_if_unclaimed(&self) -> Result<(), Failure> {
        let (own, doubted) =
            self.front.cell.read(|state| (state.cell_map().clone(), state.holders_in_doubt()));
        if let Some(cell) = doubted.first() {
            return Err(invalid(&format!("the cell {cell} has taken over data, or has not been heard from")));
        }
        let deadline = Instant::now() + DUTY_LIMIT;
        let own = &*own;
        try_join_all(own.cells.iter().map(|KnownCell { name, addresses, .. }| {
            let check = move |address: String| async move { self.check_unclaimed(own, name, &address).await };
            ask_any(name, addresses.clone(), deadline, check)
        }))
        .await?;
        self.lift_fence(false, Instant::now() + DUTY_LIMIT).await
    }

    /// Both calls exist in the last release, which has no switches.
    async fn check_unclaimed(&self, own: &CellMap, cell: &str, address: &str) -> Result<(), Failure> {
        let connection = self.dialer.open(cell, address).await?;
        let read = Operation::GetContents(v1::GetContents { path: MAP_PATH.to_owned() });
        let call = CallRequest {
            operation: Some(v1::Operation { operation: Some(read) }),
            ..CallRequest::default()
        };
        let mut client = BramahClient::new(connection.clone()).max_decoding_message_size(MAX_REPLY_BYTES);
        let map = match client
            .call(call)
            .await
            .map_err(from_status)?
            .into_inner()
            .outcome
            .and_then(|it| it.outcome)
        {
            Some(Outcome::Contents(file)) => {
                CellMap::parse(&file.contents).map_err(|refusal| refused(&refusal))?
            }
            Some(Outcome::Failure(failure)) => return Err(failure),
            _ => return Err(unavailable("it did not send its map")),
        };
        if map.name != cell {
            return Err(unavailable(format!("this address belongs to the cell {}", map.name)));
        }
        if let Some(mount) = own.unknown_mount_in(&map) {
            return Err(invalid(&format!("it has the mount {}, which this cell has forgotten", mount.path)));
        }
        let request = ListRequest { other_cell: own.name.clone(), ..ListRequest::default() };
        let list = MirrorsClient::new(connection).list(request).await.map_err(from_status)?;
        match list.into_inner().has_taken_over {
            true => Err(invalid("it has taken over data of this cell")),
            false => Ok(()),
        }
    }

    pub(crate) async fn lift_fence(&self, overrules: bool, deadline: Instant) -> Result<(), Failure> {
        let outcome = lift_fence(&self.front.cell, overrules, deadline)
            .await
            .map_err(|error| propose_failure(&error))?;
        outcome.map_err(|refusal| refused(&refusal))?;
        tracing::info!("this cell accepts changes now, and no longer waits for other cells");
        Ok(())
    }
}
