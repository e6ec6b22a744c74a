//! A request whose caller is known. The handlers of all paths are its methods.

use std::sync::Arc;

use bramah_consul::filter::Filter;
use bramah_consul::names;
use bramah_consul::problem::Result;
use bramah_consul::request::Target;
use bramah_machine::internal::consul::{Operation, Rights};
use bramah_machine::{Path, Principal, Right};
use bramah_server_front::admission::Share;
use bytes::Bytes;

use crate::draft::Draft;
use crate::failures::{denied_file, denied_key};
use crate::files::node_path;
use crate::service::Consul;
use crate::writer::{Applied, Caller};

pub(crate) struct Call {
    pub(crate) consul: Arc<Consul>,
    pub(crate) caller: Caller,
    pub(crate) target: Target,
    /// Where the key, the name or the id begins in the path.
    pub(crate) name_at: usize,
    pub(crate) body: Bytes,
    pub(crate) filter: Filter,
    /// The node of the agent through which it came.
    pub(crate) agent: Option<String>,
    /// Who says so. Anybody can send the header of an agent.
    pub(crate) voucher: Option<Principal>,
    pub(crate) memory: Share,
}

impl Call {
    pub(crate) fn name(&self) -> &str {
        &self.target.path[self.name_at..]
    }

    /// The node that the paths below `agent/` are about.
    pub(crate) fn own_node(&self) -> &str {
        self.agent.as_deref().unwrap_or(self.consul.front.cell.name())
    }

    pub(crate) async fn write(&self, operation: Operation) -> Result<Applied> {
        self.consul.write(&self.caller, operation).await
    }

    /// Asks the leader before it says no, because this replica may not have a permission yet.
    pub(crate) async fn may(&self, may: impl Fn(Rights<'_>) -> bool) -> Result<bool> {
        let principal = &self.caller.identity.principal;
        let may =
            || self.consul.front.cell.read(|state| !state.uses_acls() || may(Rights { state, principal }));
        Ok(may() || Box::pin(self.consul.barrier(&self.caller)).await.map(|()| may())?)
    }

    /// The state decides when it applies a write. This only keeps strangers from filling the log.
    pub(crate) async fn permit_key(&self, key: &str) -> Result<()> {
        if self.may(|rights| rights.may(key, Right::Write)).await? {
            Ok(())
        } else {
            Err(denied_key(Right::Write, key))
        }
    }

    pub(crate) async fn permit_file(&self, path: &Path) -> Result<()> {
        if self.may(|rights| rights.may_write(path)).await? { Ok(()) } else { Err(denied_file(path)) }
    }

    /// Acting for a node needs the right to write its file.
    pub(crate) async fn permit_node(&self, node: &str) -> Result<()> {
        self.permit_file(&node_path(node)).await
    }

    /// Refuses a caller that may not put services on a node. Everybody may use that of the cell, and that of its agent.
    async fn permit_using_node(&self, node: &str) -> Result<()> {
        let path = node_path(node);
        let voucher = self.voucher.as_ref().filter(|_| names::of_node(self.own_node()) == path.name());
        let may_use = |rights: Rights<'_>| {
            rights.may_write(&path)
                || voucher.is_some_and(|principal| Rights { principal, ..rights }.may_write(&path))
        };
        if self.consul.is_cell(node) || self.may(may_use).await? { Ok(()) } else { Err(denied_file(&path)) }
    }

    /// The caller needs the right to each file that changes, which is that of the node only if the node itself does.
    pub(crate) async fn edit(
        &self,
        node: &str,
        change: &(dyn Fn(&mut Draft<'_>) -> Result<()> + Sync),
    ) -> Result<()> {
        self.permit_using_node(node).await?;
        self.consul.edit(&self.caller, node, change).await
    }
}
