//! What each command must say about itself.
//!
//! A command states [`Facts`], and other modules act on them: `permissions` checks its sender and the ownership of its paths,
//! and `caching` finds the caches that it invalidates. Nothing here has a default, so the compiler asks every question.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::command::caller::Caller;
use crate::consul;
use crate::keyspace::Effects;
use crate::names::id::{HandleId, SessionId};
use crate::names::path::Path;
use crate::names::principal::AclNames;
use crate::names::scope::Scope;
use crate::results::rejection::Rejection;
use crate::results::reply::Reply;
use crate::results::response::Response;
use crate::sessions::open_option::OpenOption;
use crate::state::State;
use crate::tree::event::Event;

/// A command.
pub(crate) trait Definition: Sized {
    fn facts(&self) -> Facts<'_>;

    /// Changes the state. The request is no copy of an earlier one, and its facts have been checked. A refusal must change nothing.
    fn apply(self, context: Context<'_>) -> Result<impl Into<Reply>, impl Into<Rejection>>;
}

/// A command that the log stores behind a tag. All commands since cell version 6 are such.
pub trait Tagged: Serialize + DeserializeOwned {
    /// The number of the command in the log. It is never changed, and never used for another command.
    const TAG: u32;
    /// Whether it may be as large as a call of the keyspace.
    const MAY_BE_LARGE: bool;

    /// The command as the archive may keep it; `None` if it has no secret.
    fn without_secret(self) -> Option<Self>;
}

/// What is known of a command before it is applied.
pub(crate) struct Facts<'a> {
    /// The first cell version that has it.
    pub(crate) since: u32,
    pub(crate) sender: Sender<'a>,
    pub(crate) touches: Touches<'a>,
    /// Whether it may go through so much data that it must be applied to a copy of the state, while readers use the old one.
    pub(crate) takes_long: bool,
    /// Whether an operator needs it when the disks are full, so that it may use the reserve of the log (guarantee G-8).
    pub(crate) is_remedy: bool,
}

/// Who may send a command (docs/permissions.md).
#[derive(Clone, Copy)]
pub(crate) enum Sender<'a> {
    /// Only a replica, in the name of the cell.
    Replica,
    /// Anybody, as far as can be told in advance. The command checks the rights that it needs, or its handle has them.
    Anybody,
    /// Anybody outside a session.
    Sessionless,
    /// This session. Without a session, the replica has checked the caller.
    Session(SessionId),
    /// Whoever may read the node.
    Reader(&'a Path),
    /// Whoever may write the node, or create it.
    Writer(&'a Path),
    /// Whoever may write the node, which must exist.
    Deleter(&'a Path),
    /// Whoever may change the ACL names of the node, and give it these.
    Manager(&'a Path, Option<&'a AclNames>),
    /// Whoever may manage a mirror with this target.
    MirrorManager(&'a Scope),
    /// Whoever may change the members.
    Administrator,
    /// A client of this store. The store recognises copies and checks rights by itself, so the request has no session and no key.
    ClientOf(&'static str),
}

/// What a command may use of the tree. The cell must own it, and caches must drop what may change.
#[derive(Clone, Copy)]
pub(crate) enum Touches<'a> {
    Nothing,
    Node(&'a Path, Use),
    /// Nodes that must all be in one cell.
    Several(&'a dyn Nodes),
    /// The node on which a handle of the session is open.
    Handle(HandleId, Use),
    /// The lock that a handle gives up, which may pass to a waiter. That is allowed whoever owns the node by now.
    Lock(HandleId),
    /// The nodes of these handles, which are closed.
    Closing(&'a [HandleId]),
    /// The nodes of all handles of a session that ends.
    AllHandles,
    /// The files of Consul's catalog. The edit runs a transaction, whose ownership is checked then.
    Catalog(&'a consul::Edit),
    /// The map, which decides who owns each path.
    Map,
    /// Subtrees of a mirror, which only the commands for mirrors may change.
    Mirror(&'a dyn Nodes),
}

/// Lists nodes only on request, because most cells have neither mounts nor caches.
pub(crate) trait Nodes {
    fn nodes(&self) -> Vec<(Path, Use)>;
}

/// What a command does with a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Use {
    Read,
    /// It creates, writes or locks the node.
    Change,
    /// It may create the node as an ephemeral one, or with ACL names of its own.
    CreateSpecial,
    CreateDirectory,
    /// It opens a handle that may change only the ACL names.
    OpenToSetAcl,
    SetAcl,
    SetQuota,
    /// It deletes the node, and perhaps all below it.
    Delete,
}

/// What a command is applied to, and where it reports.
pub(crate) struct Context<'a> {
    pub(crate) state: &'a mut State,
    pub(crate) caller: &'a Caller,
    /// What an opening does besides.
    pub(crate) options: &'a [OpenOption],
    /// Only a [client of a store](Sender::ClientOf) gets this far with a revoked token.
    pub(crate) is_token_revoked: bool,
    pub(crate) events: &'a mut Vec<Event>,
    pub(crate) effects: &'a mut Effects,
    pub(crate) news: &'a mut consul::News,
}

impl Context<'_> {
    /// The context for a command that is a part of this one.
    pub(crate) fn part(&mut self) -> Context<'_> {
        Context {
            state: self.state,
            caller: self.caller,
            options: &[],
            is_token_revoked: self.is_token_revoked,
            events: self.events,
            effects: self.effects,
            news: self.news,
        }
    }
}

/// Applies a command, and gives its result the type that all commands share.
#[inline]
pub(crate) fn respond(command: impl Definition, context: Context<'_>) -> Response {
    command.apply(context).map(Into::into).map_err(Into::into)
}

impl<T: Definition> Definition for Box<T> {
    fn facts(&self) -> Facts<'_> {
        T::facts(self)
    }

    fn apply(self, context: Context<'_>) -> Response {
        respond(*self, context)
    }
}
