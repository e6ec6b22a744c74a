//! Changes of a cell's members.

use std::sync::Arc;
use std::time::Duration;

use bramah_wire::transport::{Tcp, Transport, channel};
use bramah_wire::v1;
use bramah_wire::v1::change_members_request::Change as Wire;
use tonic::{Code, Status};

use super::builder::ClientBuilder;
use super::client::Client;
use super::status::Member;
use crate::error::{Error, with_causes};
use crate::session::link::{self, TIMEOUTS};
use crate::session::settings::check_deadline;

/// How much longer than the cell the client waits, so that the answer can arrive.
const ANSWER_MARGIN: Duration = Duration::from_millis(500);

/// The addresses of a replica, each as `host:port`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct MemberAddresses {
    /// The replica number.
    pub replica: u64,
    /// The peer address.
    pub peer_address: String,
    /// The client address.
    pub client_address: String,
}

/// A membership change. Repeating the same change is safe.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MemberChange {
    /// Adds a replica as a learner, which does not vote yet. The replica number must not have been used by an
    /// earlier member.
    Add(MemberAddresses),
    /// Adds a learner as a spare, which replaces a voter that has been dead for the replicas' `replace_after`. An existing
    /// learner becomes a spare. Replicas of earlier releases add a plain learner, so check [`Member::spare`].
    AddSpare(MemberAddresses),
    /// Promotes these learners to voters as soon as they have caught up.
    Promote(Vec<u64>),
    /// Demotes these voters to learners.
    Demote(Vec<u64>),
    /// Removes these members permanently.
    Remove(Vec<u64>),
    /// Replaces a member. If the old member is a voter, the new member takes over its vote. The old member is
    /// then removed.
    Replace {
        /// The member that leaves.
        old: u64,
        /// The member that takes its place.
        new: u64,
        /// The new member's peer address and client address, if it must be added first.
        addresses: Option<(String, String)>,
    },
    /// Changes the addresses of a member.
    SetAddress(MemberAddresses),
    /// Makes exactly these members the voters.
    Voters(Vec<u64>),
    /// Keeps spares from taking over for this long from now, at most for 30 days. Zero ends a suspension.
    SuspendSpares(Duration),
}

impl Client {
    /// Submits a membership change to the replica at `address`. Returns the new member list.
    ///
    /// # Errors
    /// [`Error::NotFound`], [`Error::AlreadyExists`], [`Error::OutOfRange`] and [`Error::InvalidArgument`] if the
    /// change is not possible; [`Error::Unavailable`], [`Error::Overloaded`] and [`Error::DeadlineExceeded`] if it is
    /// not possible now.
    pub async fn change_members(
        address: &str,
        change: MemberChange,
        deadline: Duration,
    ) -> Result<Vec<Member>, Error> {
        Self::change_members_over(Arc::new(Tcp), address, change, deadline).await
    }

    /// Like [`Client::change_members`], with connections made by `transport`.
    ///
    /// # Errors
    /// The errors of [`Client::change_members`].
    pub async fn change_members_over(
        transport: Arc<dyn Transport>,
        address: &str,
        change: MemberChange,
        deadline: Duration,
    ) -> Result<Vec<Member>, Error> {
        Self::builder().transport(transport).deadline(deadline).change_members(address, change).await
    }
}

impl ClientBuilder {
    /// Like [`Client::change_members`], with the deadline, token and transport of this builder.
    ///
    /// # Errors
    /// The errors of [`Client::change_members`]; [`Error::Unauthenticated`] and [`Error::PermissionDenied`]
    /// if the token is not sufficient.
    pub async fn change_members(&self, address: &str, change: MemberChange) -> Result<Vec<Member>, Error> {
        let deadline = self.deadline;
        check_deadline(deadline)?;
        let (address, transport) = self.way_to(address).await?;
        let connected = tokio::time::timeout(deadline, channel(transport, address, TIMEOUTS)).await;
        let channel = connected
            .map_err(|_| unavailable(format!("{address}: could not connect in time"), false))?
            .map_err(|error| unavailable(format!("{address}: {}", with_causes(&error)), false))?;
        let request = v1::ChangeMembersRequest {
            deadline_ms: u32::try_from(deadline.as_millis()).unwrap_or(u32::MAX).max(1),
            spare: matches!(change, MemberChange::AddSpare(_)),
            suspend_spares_ms: match change {
                MemberChange::SuspendSpares(time) => Some(time.as_millis().try_into().unwrap_or(u64::MAX)),
                _ => None,
            },
            change: wire(change),
        };
        let request = self.token.sign(request).await.map_err(|message| Error::InvalidArgument { message })?;
        let mut client = link::client(channel);
        let answer = tokio::time::timeout(deadline + ANSWER_MARGIN, client.change_members(request)).await;
        let reply = answer
            .map_err(|_| lost(address, "no answer in time"))?
            .map_err(|status| failed(address, &status))?
            .into_inner();
        match reply.failure {
            Some(failure) => Err(Error::from_failure(failure, false)),
            None => Ok(reply.members.into_iter().map(Member::from).collect()),
        }
    }
}

fn wire(change: MemberChange) -> Option<Wire> {
    let numbers = |replicas| v1::ReplicaNumbers { replicas };
    Some(match change {
        MemberChange::SuspendSpares(_) => return None,
        MemberChange::Add(member) | MemberChange::AddSpare(member) => Wire::Add(addresses(member)),
        MemberChange::Promote(ids) => Wire::Promote(numbers(ids)),
        MemberChange::Demote(ids) => Wire::Demote(numbers(ids)),
        MemberChange::Remove(ids) => Wire::Remove(numbers(ids)),
        MemberChange::SetAddress(member) => Wire::SetAddress(addresses(member)),
        MemberChange::Voters(ids) => Wire::Voters(numbers(ids)),
        MemberChange::Replace { old, new, addresses } => {
            let (peer_address, client_address) = addresses.unwrap_or_default();
            let new = v1::MemberAddresses { replica: new, peer_address, client_address };
            Wire::Replace(v1::ReplaceMember { old, new: Some(new) })
        }
    })
}

fn addresses(member: MemberAddresses) -> v1::MemberAddresses {
    let MemberAddresses { replica, peer_address, client_address } = member;
    v1::MemberAddresses { replica, peer_address, client_address }
}

fn unavailable(message: String, may_have_been_done: bool) -> Error {
    Error::Unavailable { message, may_have_been_done, retry_after: Duration::ZERO }
}

fn lost(address: &str, why: &str) -> Error {
    let message = format!("{address}: {why}; the change may have been made: check, or request it again");
    Error::DeadlineExceeded { message, may_have_been_done: true }
}

fn failed(address: &str, status: &Status) -> Error {
    let text = link::describe(status);
    match status.code() {
        Code::Unauthenticated => Error::Unauthenticated { message: format!("{address}: {text}") },
        Code::PermissionDenied => Error::PermissionDenied { message: format!("{address}: {text}") },
        Code::Unimplemented => unavailable(format!("{address}: {text}"), false),
        _ => lost(address, &text),
    }
}
