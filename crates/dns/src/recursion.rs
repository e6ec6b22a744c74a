//! The part of DNS that an agent does itself: all that is not in the zone `consul`.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use crate::alias::Dangling;
use crate::answer::{MAX_UDP_BYTES, Reply, Responder, Transport};
use crate::consul::ZONE;
use crate::forward::Forwarder;
use crate::query::{self, flag};
use crate::settings::{Forward, Settings};
use crate::table::Table;
use crate::zone::Zone;

/// Asks resolvers for loopback and private callers.
#[derive(Debug)]
pub struct Recursion {
    /// Only a name that no domain can have is in its zone.
    empty: Table,
    forwarder: Forwarder,
}

impl Recursion {
    /// The resolvers are tried in this order.
    pub fn new(resolvers: Vec<SocketAddr>) -> Recursion {
        let unused = Zone::new(&Settings::new("none", "invalid")).expect("these names are valid");
        let empty = Table::empty(Arc::new(Zone { forwards: true, ..unused }));
        Recursion { empty, forwarder: Forwarder::new(Forward::to(resolvers), Arc::default()) }
    }

    /// Answers a query. `ask_cell` is awaited only for the zone `consul`, so other names resolve while the cell is down.
    pub async fn answer(
        &self,
        client: IpAddr,
        packet: &[u8],
        transport: Transport,
        ask_cell: impl Future<Output = Vec<u8>>,
    ) -> Vec<u8> {
        let Some(query) = query::parse(packet).ok().filter(|_| self.forwarder.serves(client)) else {
            return ask_cell.await;
        };
        let (mut own, needs_resolver) = if query.name.labels_before(ZONE).is_some() {
            let mut answer = ask_cell.await;
            answer.get_mut(3).into_iter().for_each(|flags| *flags |= flag::RECURSION_AVAILABLE as u8);
            let is_dangling = Dangling::of(&answer, &query).is_some();
            (answer, is_dangling)
        } else {
            // The refusal has only the question.
            let mut buffer = [0; MAX_UDP_BYTES];
            match Responder::new().respond(&self.empty, packet, Transport::Udp, &mut buffer) {
                Reply::Forward(length) => (buffer[..length].to_vec(), true),
                Reply::Send(length) => (buffer[..length].to_vec(), false),
                Reply::Nothing => (Vec::new(), false),
            }
        };
        if needs_resolver {
            match self.forwarder.permit() {
                Some(permit) => return self.forwarder.answer(permit, packet, transport, &own).await,
                None => self.forwarder.fail(&mut own),
            }
        }
        own
    }
}
