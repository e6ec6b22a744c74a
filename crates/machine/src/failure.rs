//! Why a command or a read was refused, including the reasons for which [`Refusal`] has no variant.

use crate::Refusal;

/// Why a command or a read was refused. Unlike the released [`Refusal`], this type can get more variants.
///
/// The state stores a `Refusal`, and replicas exchange it. `Failure::from` recovers the reason from it, so no other code
/// needs to look at its text.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "internal; a front end must handle each new variant")]
pub enum Failure {
    /// This cell does not own the path, or the caller's map is out of date (guarantee M-1).
    WrongCell {
        /// Who owns the path, and what to do.
        why: String,
    },
    /// The caller's token was revoked.
    TokenRevoked,
    /// The command was made for an earlier position of its mirror.
    MirrorOvertaken,
    /// A refusal that means what its variant says.
    Plain(Refusal),
}
