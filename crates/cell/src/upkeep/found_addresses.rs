//! Keeps on disk where the members last answered. So a cell can restart while DNS is down, and a replica that cannot read its
//! log finds the members that its settings do not name.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;

use crate::consensus::ReplicaId;
use crate::peers::Target;
use crate::replica::Replica;
use crate::storage::disk;

/// The least time between two writes of the file.
const PAUSE: Duration = Duration::from_millis(500);

/// The pause after a write has failed.
const RETRY_PAUSE: Duration = Duration::from_secs(60);

/// Reads the text that [`store_addresses`] wrote. Lines that make no sense are left out.
pub(crate) fn parse_addresses(text: &str) -> BTreeMap<ReplicaId, Target> {
    let parse = |line: &str| {
        let [id, address, resolved] = line.split(' ').collect::<Vec<_>>()[..] else { return None };
        Some((id.parse().ok()?, Target { address: address.to_owned(), resolved: resolved.to_owned() }))
    };
    text.lines().filter_map(parse).collect()
}

/// Runs for as long as it is polled.
pub(crate) async fn store_addresses(
    replica: Arc<Replica>,
    mut found: watch::Receiver<BTreeMap<ReplicaId, Target>>,
) {
    let links = &replica.network.links;
    while found.changed().await.is_ok() {
        let members = found.borrow_and_update().clone().into_iter().filter(|(id, _)| links.to(*id).is_ok());
        let text: String = members.map(|(id, at)| format!("{id} {} {}\n", at.address, at.resolved)).collect();
        let owner = Arc::clone(&replica);
        if let Err(error) = disk::run(&replica.world.disk, move || owner.folder.store_addresses(&text)).await
        {
            tracing::warn!(%error, "cannot store the member addresses, so a restart depends on DNS and on the settings");
            found.mark_changed();
            sleep(RETRY_PAUSE).await;
        }
        sleep(PAUSE).await;
    }
}
