//! Keeps the addresses of etcd current, because its members may be replaced during a move.

use bramah_etcd::Status;
use bramah_etcd::moving::advertised;
use bramah_machine::internal::moving::MoveStep;
use tokio::time::sleep;

use super::record::{OVERTAKEN, PATIENCE, refusal};
use crate::service::Etcd;

/// More members than any etcd has, and a host name with a scheme and a port.
const MAX_ADDRESSES: usize = 32;
const MAX_ADDRESS_BYTES: usize = 280;

pub(super) fn check_addresses(addresses: &[String]) -> Result<(), Status> {
    let fit = (1..=MAX_ADDRESSES).contains(&addresses.len())
        && addresses.iter().all(|it| it.len() <= MAX_ADDRESS_BYTES);
    fit.then_some(()).ok_or_else(|| refusal(format_args!("etcd must have 1 to {MAX_ADDRESSES} addresses")))
}

impl Etcd {
    /// Runs for as long as it is polled. The copy and the standby report an etcd that cannot be reached.
    pub(super) async fn follow_members(&self) {
        loop {
            sleep(PATIENCE).await;
            let _ = self.update_members().await;
        }
    }

    pub(super) async fn update_members(&self) -> Result<(), Status> {
        let etcd = self.connections().await?;
        let (cluster, advertised) = advertised(&etcd.inside, etcd.has_tls).await?;
        let link = self.link().ok_or(OVERTAKEN)?;
        if cluster != link.cluster || advertised == link.advertised || advertised.is_empty() {
            return Ok(());
        }
        check_addresses(&advertised)?;
        self.note(MoveStep::SetMembers(advertised)).await
    }
}
