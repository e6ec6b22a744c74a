//! A request whose caller is known. The handlers of all paths are its methods.

use std::sync::Arc;

use bramah_consul::problem::Result;
use bramah_consul::request::Target;
use bramah_machine::internal::consul::{Operation, Rights};
use bramah_machine::{Path, Right};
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
            Err(denied_key("write", key))
        }
    }

    pub(crate) async fn permit_file(&self, path: &Path) -> Result<()> {
        if self.may(|rights| rights.may_write(path)).await? { Ok(()) } else { Err(denied_file(path)) }
    }

    /// Acting for a node needs the right to write its file.
    pub(crate) async fn permit_node(&self, node: &str) -> Result<()> {
        self.permit_file(&node_path(node)).await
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
