//! Temporary clients, each in its own process. They do not belong to the applications whose calls are
//! checked.

use super::application::Application;
use super::{Storm, secrets};
use crate::engine::HostId;

impl Storm {
    /// Runs a temporary client until it is killed or the storm is over. If a replica is given, the client
    /// connects only to that one.
    pub(super) fn start_client<W>(&mut self, at: Option<usize>, what: impl FnOnce(Application) -> W) -> HostId
    where
        W: Future<Output = ()> + Send + 'static,
    {
        // The number of machines is limited.
        let left = self.temporary_hosts.iter().copied().find(|host| !self.engine.host(*host).is_up());
        let host = left.unwrap_or_else(|| {
            let host = self.engine.add_host("visitor");
            self.temporary_hosts.push(host);
            host
        });
        let mut application = self.application(host, 0);
        if let Some(replica) = at {
            application.addresses = vec![self.replicas[replica].member().1.client_address];
        }
        self.engine.start(host, what(application));
        host
    }

    pub(super) fn end_temporary_clients(&mut self) {
        std::mem::take(&mut self.temporary_hosts).into_iter().for_each(|host| self.engine.kill(host));
    }

    /// One client hides data, and another one tries to learn about it. Returns `false` if they are already
    /// running.
    pub fn hide_and_probe(&mut self, fault: &'static str, lasts_ms: u64) -> bool {
        if self.now_ms() < self.probing_until {
            return false;
        }
        self.probing_until = self.now_ms() + lasts_ms;
        let before = self.observations.answer_count();
        // Until the cell uses this version, refusals of writes are those of the previous one.
        let by_writes = self.has_newest_version();
        let host = self.start_client(None, |application| secrets::hide_and_probe(application, by_writes));
        self.later(lasts_ms, move |storm| {
            storm.engine.kill(host);
            let heard = storm.observations.answer_count() > before;
            storm.fired_if(fault, heard);
        });
        true
    }
}
