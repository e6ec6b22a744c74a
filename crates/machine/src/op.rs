//! The list of all commands. docs/adding.md says how to add one.

use std::borrow::Borrow;

use crate::command::Command;
use crate::command::definition::{Context, Definition, Facts, Tagged, respond};
use crate::results::response::Response;

/// Defines [`Op`], and passes each of its variants on to the command's definition.
macro_rules! commands {
    (disguised { $($old:ident($old_type:path),)* } tagged { $($name:ident($type:path),)* }) => {
        /// What a request asks for, however it is encoded. Unlike the released [`Command`], this type can get more variants.
        ///
        /// `C` is `Command` where the request is applied, and `&Command` where it is only examined. Neither copies it.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub(crate) enum Op<C = Command> {
            /// A released command that means what its variant says.
            Plain(C),
            $($old(Box<$old_type>),)*
            $($name(Box<$type>),)*
        }

        /// The arguments of the tagged commands, for the crates that propose them.
        pub(crate) mod arguments {
            $(pub use $type;)*
        }

        impl<C: Borrow<Command>> Op<C> {
            pub(crate) fn facts(&self) -> Facts<'_> {
                match self {
                    Op::Plain(command) => command.borrow().facts(),
                    $(Op::$old(command) => command.facts(),)*
                    $(Op::$name(command) => command.facts(),)*
                }
            }
        }

        impl Op {
            /// The tags that this binary knows.
            pub(crate) const TAGS: &[u32] = &[$(<$type>::TAG),*];

            pub(crate) fn apply(self, context: Context<'_>) -> Response {
                match self {
                    Op::Plain(command) => command.apply(context),
                    $(Op::$old(command) => respond(command, context),)*
                    $(Op::$name(command) => respond(command, context),)*
                }
            }

            /// Decodes the arguments of a tagged command, and returns the bytes that follow them. `None` for an unknown tag.
            #[deny(unreachable_patterns, reason = "two commands must not have the same tag")]
            pub(crate) fn decode(tag: u32, bytes: &[u8]) -> Option<postcard::Result<(Op, &[u8])>> {
                match tag {
                    $(<$type>::TAG => Some(postcard::take_from_bytes(bytes).map(|(it, rest)| (Op::$name(it), rest))),)*
                    _ => None,
                }
            }

            /// Whether it is a tagged command that [may be large](Tagged::MAY_BE_LARGE).
            pub(crate) fn may_be_large(&self) -> bool {
                match self {
                    $(Op::$name(_) => <$type>::MAY_BE_LARGE,)*
                    _ => false,
                }
            }

            /// The tag and the encoded arguments of a tagged command [without its secret](Tagged::without_secret), if it has one.
            pub(crate) fn without_secret(self) -> Option<(u32, postcard::Result<Vec<u8>>)> {
                match self {
                    $(Op::$name(it) => Some((<$type>::TAG, postcard::to_stdvec(&it.without_secret()?))),)*
                    _ => None,
                }
            }
        }
    };
}

commands! {
    // Cell version 5 hides these in released commands (`compat/disguise`). The list never grows.
    disguised {
        WriteMap(crate::command::map_change::WriteMap),
        Mirror(crate::mirror::MirrorCommand),
        MalformedMirror(crate::mirror::MalformedMirror),
        NameHistory(crate::command::raise_version::NameHistory),
    }
    tagged {
        RevokeSession(crate::command::RevokeSession),
        RecordLapses(crate::command::RecordLapses),
        BeginTimeline(crate::command::BeginTimeline),
        SetSpare(crate::command::SetSpare),
        LiftFence(crate::command::LiftFence),
        NoteProgress(crate::command::NoteProgress),
        Move(crate::command::Move),
        SetCapacity(crate::command::SetCapacity),
        NoteMembers(crate::command::NoteMembers),
        Consul(crate::consul::Call),
        SetPrefixQuota(crate::command::prefix_quota::SetPrefixQuota),
        RemoveUnusedService(crate::command::RemoveUnusedService),
        EnableGroups(crate::command::EnableGroups),
    }
}
