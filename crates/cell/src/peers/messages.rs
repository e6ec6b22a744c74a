//! The bodies of the consensus messages between replicas (`docs/formats.md`).
//!
//! The types in this file define the bytes, so a new version of openraft cannot change them. Postcard encodes
//! fields and variants by their position: never reorder them, and never add a field.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use bytes::Bytes;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::{EntryOf, LogIdOf, SnapshotMetaOf, StoredMembershipOf, VoteOf};
use openraft::vote::leader_id_adv::LeaderId;
use openraft::{EntryPayload, Membership};
use serde::{Deserialize, Serialize, Serializer};
use tonic::Status;

use super::codec::{decode, unreadable};
use crate::consensus::{EncodedBatch, Member, ReplicaId, TypeConfig};

/// Room for the fields of an append request, and of each entry besides its batch. Most need far less.
const HEAD_BYTES: usize = 96;
const ENTRY_BYTES: usize = 32;

/// A value of openraft that travels as the body of a message.
pub(crate) trait Body: Sized {
    fn to_body(&self) -> Bytes;

    /// The batches in the result share their memory with `body`.
    fn from_body(body: &Bytes) -> Result<Self, Status>;
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Vote {
    term: u64,
    candidate: ReplicaId,
    /// Whether a majority has elected the candidate.
    is_elected: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct EntryId {
    term: u64,
    leader: ReplicaId,
    index: u64,
}

#[derive(Serialize, Deserialize)]
struct Members {
    /// Two sets during a joint change, otherwise one.
    voters: Vec<BTreeSet<ReplicaId>>,
    addresses: BTreeMap<ReplicaId, Member>,
}

/// The start of an append request. The entries follow, and then the leader's newest committed entry.
#[derive(Serialize, Deserialize)]
struct AppendHead {
    vote: Vote,
    previous: Option<EntryId>,
    entries: usize,
}

#[derive(Serialize, Deserialize)]
struct Entry<'a> {
    id: EntryId,
    #[serde(borrow)]
    contents: Contents<'a>,
}

#[derive(Serialize, Deserialize)]
enum Contents<'a> {
    Blank,
    Batch(#[serde(serialize_with = "as_bytes")] &'a [u8]),
    Members(Members),
}

/// Up to which entry the member has the log on its disk. `Ok` is variant 0, and `Err` variant 1.
type AppendAnswer = Result<Option<EntryId>, AppendRefusal>;

#[derive(Serialize, Deserialize)]
enum AppendRefusal {
    Lacks(EntryId),
    LaterVote(Vote),
}

/// It is about the entry that the heartbeat names.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum HeartbeatAnswer {
    Follows,
    StoredInPart(Option<EntryId>),
    LacksPrevious,
    LaterVote(Vote),
}

#[derive(Serialize, Deserialize)]
struct VoteQuestion {
    vote: Vote,
    last: Option<EntryId>,
    /// Whether a leader has asked for this election. Voters ignore it, because they never rely on openraft's lease.
    is_transfer: bool,
}

#[derive(Serialize, Deserialize)]
struct VoteAnswer {
    vote: Vote,
    is_granted: bool,
    last: Option<EntryId>,
}

#[derive(Serialize, Deserialize)]
struct Transfer {
    leader: Vote,
    successor: ReplicaId,
    last: Option<EntryId>,
}

type TransferAnswer = Result<(), TransferRefusal>;

#[derive(Serialize, Deserialize)]
enum TransferRefusal {
    OtherVote { expected: Vote, actual: Vote },
    LogBehind { expected: Option<EntryId>, actual: Option<EntryId> },
}

#[derive(Serialize, Deserialize)]
struct SnapshotMeta<'a> {
    last: Option<EntryId>,
    /// The entry that made these the members.
    members_since: Option<EntryId>,
    members: Members,
    /// Always empty.
    reserved: &'a str,
}

/// Copies a slice at once. serde would otherwise visit each byte.
fn as_bytes<S: Serializer>(bytes: &&[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

fn put(body: &mut Vec<u8>, value: &impl Serialize) {
    postcard::to_io(value, body).expect("these types have an encoding, and a vector has room for it");
}

fn encode(value: &impl Serialize) -> Bytes {
    let mut body = Vec::with_capacity(HEAD_BYTES);
    put(&mut body, value);
    body.into()
}

/// Decodes a value from the start of `rest`, and leaves what follows it.
fn take<'a, T: Deserialize<'a>>(rest: &mut &'a [u8]) -> Result<T, Status> {
    let (value, behind) = postcard::take_from_bytes(rest).map_err(unreadable)?;
    *rest = behind;
    Ok(value)
}

fn invalid(what: impl Display) -> Status {
    Status::invalid_argument(format!("a peer message is invalid: {what}"))
}

impl From<VoteOf<TypeConfig>> for Vote {
    fn from(vote: VoteOf<TypeConfig>) -> Self {
        Self { term: vote.leader_id.term, candidate: vote.leader_id.node_id, is_elected: vote.committed }
    }
}

impl From<Vote> for VoteOf<TypeConfig> {
    fn from(vote: Vote) -> Self {
        Self { leader_id: LeaderId { term: vote.term, node_id: vote.candidate }, committed: vote.is_elected }
    }
}

impl From<LogIdOf<TypeConfig>> for EntryId {
    fn from(id: LogIdOf<TypeConfig>) -> Self {
        Self { term: id.leader_id.term, leader: id.leader_id.node_id, index: id.index }
    }
}

impl From<EntryId> for LogIdOf<TypeConfig> {
    fn from(id: EntryId) -> Self {
        Self { leader_id: LeaderId { term: id.term, node_id: id.leader }, index: id.index }
    }
}

impl Members {
    fn of(membership: &Membership<ReplicaId, Member>) -> Self {
        let addresses = membership.nodes().map(|(id, member)| (*id, member.clone())).collect();
        Self { voters: membership.get_joint_config().clone(), addresses }
    }

    fn into_membership(self) -> Result<Membership<ReplicaId, Member>, Status> {
        Membership::new(self.voters, self.addresses).map_err(invalid)
    }
}

impl<'a> Entry<'a> {
    fn of(entry: &'a EntryOf<TypeConfig>) -> Self {
        let contents = match &entry.payload {
            EntryPayload::Blank => Contents::Blank,
            EntryPayload::Normal(batch) => Contents::Batch(&batch.0),
            EntryPayload::Membership(membership) => Contents::Members(Members::of(membership)),
        };
        Self { id: entry.log_id.into(), contents }
    }

    /// `body` is what this was decoded from.
    fn into_entry(self, body: &Bytes) -> Result<EntryOf<TypeConfig>, Status> {
        let payload = match self.contents {
            Contents::Blank => EntryPayload::Blank,
            Contents::Batch(batch) => EntryPayload::Normal(EncodedBatch(body.slice_ref(batch))),
            Contents::Members(members) => EntryPayload::Membership(members.into_membership()?),
        };
        Ok(EntryOf::<TypeConfig> { log_id: self.id.into(), payload })
    }
}

impl Body for AppendEntriesRequest<TypeConfig> {
    fn to_body(&self) -> Bytes {
        let room_for = |entry: &EntryOf<TypeConfig>| match &entry.payload {
            EntryPayload::Normal(batch) => ENTRY_BYTES + batch.0.len(),
            _ => ENTRY_BYTES,
        };
        let mut body = Vec::with_capacity(HEAD_BYTES + self.entries.iter().map(room_for).sum::<usize>());
        let previous = self.prev_log_id.map(Into::into);
        put(&mut body, &AppendHead { vote: self.vote.into(), previous, entries: self.entries.len() });
        for entry in &self.entries {
            put(&mut body, &Entry::of(entry));
        }
        put(&mut body, &self.leader_commit.map(EntryId::from));
        body.into()
    }

    fn from_body(body: &Bytes) -> Result<Self, Status> {
        let mut rest = &body[..];
        let head: AppendHead = take(&mut rest)?;
        // An entry takes at least four bytes, whatever the head claims.
        let mut entries = Vec::with_capacity(head.entries.min(rest.len() / 4));
        let mut before = head.previous.as_ref().map(|id| id.index);
        for _ in 0..head.entries {
            let entry: Entry<'_> = take(&mut rest)?;
            // An earlier program may skip entries that it purges while it sends them. openraft does not check.
            if entry.id.index.checked_sub(1) != before {
                return Err(invalid(format_args!(
                    "entry {} does not follow entry {before:?}",
                    entry.id.index
                )));
            }
            before = Some(entry.id.index);
            entries.push(entry.into_entry(body)?);
        }
        let committed: Option<EntryId> = take(&mut rest)?;
        Ok(Self {
            vote: head.vote.into(),
            prev_log_id: head.previous.map(Into::into),
            entries,
            leader_commit: committed.map(Into::into),
        })
    }
}

impl Body for AppendResult<TypeConfig> {
    fn to_body(&self) -> Bytes {
        let answer: AppendAnswer = match *self {
            Ok(last) => Ok(last.map(Into::into)),
            Err(AppendError::Conflict { log_id, .. }) => Err(AppendRefusal::Lacks(log_id.into())),
            Err(AppendError::HigherVote(vote)) => Err(AppendRefusal::LaterVote(vote.into())),
        };
        encode(&answer)
    }

    fn from_body(body: &Bytes) -> Result<Self, Status> {
        Ok(match decode::<AppendAnswer>(body)? {
            Ok(last) => Ok(last.map(Into::into)),
            Err(AppendRefusal::Lacks(id)) => Err(AppendError::Conflict { log_id: id.into(), hint: None }),
            Err(AppendRefusal::LaterVote(vote)) => Err(AppendError::HigherVote(vote.into())),
        })
    }
}

impl HeartbeatAnswer {
    pub(crate) fn of(result: AppendResult<TypeConfig>) -> Self {
        match result {
            Ok(_) => Self::Follows,
            Err(AppendError::Conflict { .. }) => Self::LacksPrevious,
            Err(AppendError::HigherVote(vote)) => Self::LaterVote(vote.into()),
        }
    }

    /// The result of a heartbeat that named the entry `previous`.
    pub(super) fn result(
        self,
        previous: Option<LogIdOf<TypeConfig>>,
    ) -> Result<AppendResult<TypeConfig>, Status> {
        Ok(match self {
            Self::Follows => Ok(previous),
            Self::StoredInPart(last) => Ok(last.map(Into::into)),
            Self::LacksPrevious => {
                let log_id =
                    previous.ok_or_else(|| invalid("the heartbeat named no entry that could be missing"))?;
                Err(AppendError::Conflict { log_id, hint: None })
            }
            Self::LaterVote(vote) => Err(AppendError::HigherVote(vote.into())),
        })
    }
}

impl Body for HeartbeatAnswer {
    fn to_body(&self) -> Bytes {
        encode(self)
    }

    fn from_body(body: &Bytes) -> Result<Self, Status> {
        decode(body)
    }
}

impl Body for VoteRequest<TypeConfig> {
    fn to_body(&self) -> Bytes {
        let last = self.last_log_id.map(Into::into);
        let is_transfer = self.leadership_transfer_from.is_some();
        encode(&VoteQuestion { vote: self.vote.into(), last, is_transfer })
    }

    fn from_body(body: &Bytes) -> Result<Self, Status> {
        let VoteQuestion { vote, last, .. } = decode(body)?;
        Ok(Self::new(vote.into(), last.map(Into::into)))
    }
}

impl Body for VoteResponse<TypeConfig> {
    fn to_body(&self) -> Bytes {
        let last = self.last_log_id.map(Into::into);
        encode(&VoteAnswer { vote: self.vote.into(), is_granted: self.vote_granted, last })
    }

    fn from_body(body: &Bytes) -> Result<Self, Status> {
        let VoteAnswer { vote, is_granted, last } = decode(body)?;
        Ok(Self { vote: vote.into(), vote_granted: is_granted, last_log_id: last.map(Into::into) })
    }
}

impl Body for TransferLeaderRequest<TypeConfig> {
    fn to_body(&self) -> Bytes {
        let last = self.last_log_id().copied().map(Into::into);
        encode(&Transfer { leader: (*self.from_leader()).into(), successor: *self.to_node_id(), last })
    }

    fn from_body(body: &Bytes) -> Result<Self, Status> {
        let Transfer { leader, successor, last } = decode(body)?;
        Ok(Self::new(leader.into(), successor, last.map(Into::into)))
    }
}

impl Body for TransferLeaderResponse<TypeConfig> {
    fn to_body(&self) -> Bytes {
        let refusal = match *self {
            Ok(()) => return encode(&TransferAnswer::Ok(())),
            Err(TransferLeaderError::VoteChanged { expected, actual }) => {
                TransferRefusal::OtherVote { expected: expected.into(), actual: actual.into() }
            }
            Err(TransferLeaderError::LogNotFlushed { expected, actual }) => TransferRefusal::LogBehind {
                expected: expected.map(Into::into),
                actual: actual.map(Into::into),
            },
        };
        encode(&TransferAnswer::Err(refusal))
    }

    fn from_body(body: &Bytes) -> Result<Self, Status> {
        let Err(refusal) = decode::<TransferAnswer>(body)? else { return Ok(Ok(())) };
        Ok(Err(match refusal {
            TransferRefusal::OtherVote { expected, actual } => {
                TransferLeaderError::VoteChanged { expected: expected.into(), actual: actual.into() }
            }
            TransferRefusal::LogBehind { expected, actual } => TransferLeaderError::LogNotFlushed {
                expected: expected.map(Into::into),
                actual: actual.map(Into::into),
            },
        }))
    }
}

impl Body for VoteOf<TypeConfig> {
    fn to_body(&self) -> Bytes {
        encode(&Vote::from(*self))
    }

    fn from_body(body: &Bytes) -> Result<Self, Status> {
        decode::<Vote>(body).map(Into::into)
    }
}

impl Body for SnapshotMetaOf<TypeConfig> {
    fn to_body(&self) -> Bytes {
        encode(&SnapshotMeta {
            last: self.last_log_id.map(Into::into),
            members_since: self.last_membership.log_id().map(Into::into),
            members: Members::of(self.last_membership.membership()),
            reserved: "",
        })
    }

    fn from_body(body: &Bytes) -> Result<Self, Status> {
        let SnapshotMeta { last, members_since, members, .. } = decode(body)?;
        let last_membership =
            StoredMembershipOf::<TypeConfig>::new(members_since.map(Into::into), members.into_membership()?);
        Ok(Self { last_log_id: last.map(Into::into), last_membership })
    }
}

#[cfg(test)]
mod tests;
