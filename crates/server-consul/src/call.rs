//! A request whose caller is known. The handlers of all paths are its methods.

use std::sync::Arc;

use bramah_consul::problem::{Result, denied};
use bramah_consul::request::Target;
use bramah_machine::internal::consul::{Operation, Rights};
use bramah_server_front::admission::Share;
use bytes::Bytes;

use crate::draft::Draft;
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
    /// The node of the agent through which it came.
    pub(crate) agent: Option<String>,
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

    /// Asks the leader before it refuses, because this replica may not have a permission yet.
    pub(crate) async fn permit(&self, may: impl Fn(Rights<'_>) -> bool) -> Result<()> {
        let principal = &self.caller.identity.principal;
        let may =
            || self.consul.front.cell.read(|state| !state.uses_acls() || may(Rights { state, principal }));
        if may() || Box::pin(self.consul.barrier(&self.caller)).await.map(|()| may())? {
            Ok(())
        } else {
            Err(denied())
        }
    }

    /// Acting for a node needs the right to write its file.
    pub(crate) async fn permit_node(&self, node: &str) -> Result<()> {
        self.permit(|rights| rights.may_write(&node_path(node))).await
    }

    pub(crate) async fn edit(
        &self,
        node: &str,
        change: &(dyn Fn(&mut Draft<'_>) -> Result<()> + Sync),
    ) -> Result<()> {
        self.permit_node(node).await?;
        self.consul.edit(&self.caller, node, change).await
    }
}
