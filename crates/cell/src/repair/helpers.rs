//! The other members, as a damaged replica asks them for help.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bramah_wire::v1::peer_repair_client::PeerRepairClient;
use bramah_wire::v1::{IntroduceReply, IntroduceRequest, PeerMessage};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::time::timeout;
use tonic::Status;
use tonic::transport::Channel;

use super::source::{Holdings, Offer, Question, leading};
use crate::config::{CellConfig, World};
use crate::peers::codec::{MAX_MESSAGE_BYTES, decode, encode, internal};
use crate::peers::{PeerAddresses, UNLINKED_LIMIT, introduce, unlinked};
use crate::replica::Replica;
use crate::storage::disk::{self, Disk};
use crate::storage::log::{Entry, LogId, Span};
use crate::storage::snapshots::SnapshotStore;

/// How long a piece of a log or a snapshot may take.
const PIECE_LIMIT: Duration = Duration::from_secs(20);

/// The addresses at which other members may be.
pub(super) struct Helpers<'a> {
    config: &'a CellConfig,
    world: &'a World,
    addresses: Mutex<BTreeSet<String>>,
}

/// A member that has answered.
pub(super) struct Helper {
    connection: Connection,
    pub(super) holdings: Holdings,
}

struct Connection {
    cell_id: u64,
    client: PeerRepairClient<Channel>,
}

impl<'a> Helpers<'a> {
    /// `found` are the addresses that the data folder has.
    pub(super) fn new(config: &'a CellConfig, world: &'a World, found: Vec<String>) -> Self {
        let addresses = PeerAddresses::new(&config.members, &[&config.join[..], &found].concat());
        Self { config, world, addresses: Mutex::new(addresses.others(config.replica)) }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.addresses.lock().is_empty()
    }

    /// Those that say what they have. Replicas of older releases do not.
    pub(super) async fn survey(&self, cell_id: u64) -> Vec<Helper> {
        let ask = async |address: &String| {
            let connection = Connection::to(self.world, address, cell_id)?;
            let holdings = connection.ask(Question::Holdings, UNLINKED_LIMIT).await.ok()?;
            Some(Helper { connection, holdings })
        };
        let addresses = self.addresses.lock().clone();
        let mut asked = Vec::new();
        for address in &addresses {
            asked.push(ask(address));
        }
        join_all(asked).await.into_iter().flatten().collect()
    }

    /// What the leader says of this replica, if there is one. A `cell_id` of 0 is unknown.
    pub(super) async fn leader(&self, cell_id: u64) -> Option<IntroduceReply> {
        let CellConfig { cell, replica, .. } = self.config;
        let request =
            IntroduceRequest { cell: cell.clone(), cell_id, replica: *replica, ..Default::default() };
        let addresses = self.addresses.lock().clone();
        let mut asked = Vec::new();
        for address in &addresses {
            asked.push(introduce(&self.world.transport, address, request.clone(), UNLINKED_LIMIT));
        }
        let replies: Vec<IntroduceReply> = join_all(asked).await.into_iter().flatten().collect();
        // The settings may name only one member.
        self.addresses.lock().extend(replies.iter().flat_map(|reply| reply.peers.iter().cloned()));
        replies.into_iter().find(|reply| reply.leads && reply.replica != *replica)
    }
}

/// An entry for a running replica, from the first of these addresses that has it.
pub(crate) async fn find_copy(
    world: World,
    addresses: BTreeSet<String>,
    cell_id: u64,
    id: LogId,
) -> Option<Entry> {
    let ask = |connection: Connection| async move {
        let entries: Vec<Entry> =
            connection.ask(Question::Entries(Span::of(id)), UNLINKED_LIMIT).await.ok()?;
        entries.into_iter().find(|entry| entry.log_id == id)
    };
    let mut answers = FuturesUnordered::new();
    for address in &addresses {
        answers.extend(Connection::to(&world, address, cell_id).map(ask));
    }
    answers.filter_map(std::future::ready).next().await
}

/// The first entries of a range, from a member that has applied them. None are returned if there is no such member.
pub(crate) async fn find_applied(replica: &Replica, first: u64, last: u64) -> Vec<Entry> {
    let Replica { config, world, network, .. } = replica;
    let helpers = Helpers::new(config, world, network.addresses.agreed());
    for helper in helpers.survey(network.cell_id).await {
        let Holdings { runs, state: Some((next_index, _)), .. } = &helper.holdings else { continue };
        let Some(span) =
            runs.iter().flatten().find(|span| span.id_at(first).is_some() && first < *next_index)
        else {
            continue;
        };
        let span = Span { first, last: span.last.min(last).min(next_index - 1), ..*span };
        let mut entries: Vec<Entry> = helper.ask(Question::Entries(span)).await.unwrap_or_default();
        entries.truncate(leading(&entries, span));
        if !entries.is_empty() {
            return entries;
        }
    }
    Vec::new()
}

impl Connection {
    fn to(world: &World, address: &str, cell_id: u64) -> Option<Connection> {
        let channel = unlinked(&world.transport, address, UNLINKED_LIMIT).ok()?;
        Some(Connection {
            cell_id,
            client: PeerRepairClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES),
        })
    }

    async fn ask<A: DeserializeOwned>(&self, question: Question, limit: Duration) -> Result<A, Status> {
        let body = encode(&question).map_err(internal)?;
        let message = PeerMessage { cell_id: self.cell_id, body, ..PeerMessage::default() };
        let answer = timeout(limit, self.client.clone().ask(message)).await;
        decode(&answer.map_err(|_| Status::deadline_exceeded("no answer"))??.into_inner().body)
    }
}

impl Helper {
    pub(super) async fn ask<A: DeserializeOwned>(&self, question: Question) -> io::Result<A> {
        let answer = self.connection.ask(question, PIECE_LIMIT).await;
        answer.map_err(|status| io::Error::other(status.message().to_owned()))
    }

    /// Makes the snapshot of this member the newest one of a store.
    pub(super) async fn copy_snapshot(
        &self,
        offer: Offer,
        disk: &Arc<dyn Disk>,
        into: &SnapshotStore,
    ) -> io::Result<()> {
        let Offer { meta, length, checksum } = offer;
        let store = into.clone();
        let mut receiving = disk::run(disk, move || store.receive(meta, length, checksum)).await?;
        while receiving.offset() < length {
            let piece: Bytes = self.ask(Question::Snapshot { checksum, offset: receiving.offset() }).await?;
            if piece.is_empty() {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            receiving = disk::run(disk, move || receiving.append(&piece).map(|()| receiving)).await?;
        }
        let store = into.clone();
        disk::run(disk, move || store.adopt(&receiving.finish()?)).await
    }
}
