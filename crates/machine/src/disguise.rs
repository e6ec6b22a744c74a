//! How cell version 5 fits new things into the released enums, which cannot grow (docs/formats.md).
//!
//! Logs and snapshots contain these encodings, so they never change. No other module knows them.

use crate::Refusal;
use crate::failure::Failure;

/// The beginning of the [`Refusal::InvalidArgument`] for a path that a cell does not own.
pub const WRONG_CELL: &str = "wrong cell: ";
/// The text of the [`Refusal::InvalidArgument`] for a request whose token was revoked.
pub const TOKEN_REVOKED: &str = "the token was revoked; ask for a new one";
/// The text of the [`Refusal::InvalidArgument`] for a command that was made for an earlier position of its mirror.
pub const OVERTAKEN: &str = "the mirror was changed in the meantime; try again";

impl From<Failure> for Refusal {
    fn from(failure: Failure) -> Refusal {
        match failure {
            Failure::WrongCell { why } => Refusal::invalid(format!("{WRONG_CELL}{why}")),
            Failure::TokenRevoked => Refusal::invalid(TOKEN_REVOKED),
            Failure::MirrorOvertaken => Refusal::invalid(OVERTAKEN),
            Failure::Plain(refusal) => refusal,
        }
    }
}

/// A transaction gets these failures as a whole, before its first operation, so none is inside a `TxnRefused`.
impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Failure {
        let Refusal::InvalidArgument { why } = &refusal else { return Failure::Plain(refusal) };
        match (why.as_str(), why.strip_prefix(WRONG_CELL)) {
            (_, Some(why)) => Failure::WrongCell { why: why.to_owned() },
            (TOKEN_REVOKED, _) => Failure::TokenRevoked,
            (OVERTAKEN, _) => Failure::MirrorOvertaken,
            _ => Failure::Plain(refusal),
        }
    }
}

impl From<&Refusal> for Failure {
    fn from(refusal: &Refusal) -> Failure {
        refusal.clone().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_travel_as_the_texts_of_version_5() {
        let plain = |why: &str| Failure::Plain(Refusal::invalid(why));
        for (failure, text) in [
            (Failure::WrongCell { why: "/a is elsewhere".into() }, "wrong cell: /a is elsewhere"),
            (Failure::TokenRevoked, "the token was revoked; ask for a new one"),
            (Failure::MirrorOvertaken, "the mirror was changed in the meantime; try again"),
            (plain("/wrong cell: x is a mount"), "/wrong cell: x is a mount"),
        ] {
            let refusal = Refusal::InvalidArgument { why: text.into() };
            assert_eq!(Failure::from(&refusal), failure);
            assert_eq!(Refusal::from(failure), refusal);
        }
        assert_eq!(Failure::from(Refusal::EntryFull), Failure::Plain(Refusal::EntryFull));
    }
}
