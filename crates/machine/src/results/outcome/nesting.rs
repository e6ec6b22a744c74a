//! Refuses to decode the outcome of a transaction within another one.
//!
//! Transactions do not nest, but the types of their outcomes do. A few kilobytes could otherwise overflow the stack.

use std::cell::Cell;

use serde::de::Error;
use serde::{Deserialize, Deserializer};

thread_local! {
    // serde passes no context from a value to its fields.
    static IS_WITHIN_TXN: Cell<bool> = const { Cell::new(false) };
}

struct WithinTxn;

impl Drop for WithinTxn {
    fn drop(&mut self) {
        IS_WITHIN_TXN.set(false);
    }
}

/// Decodes the field that has the outcomes of a transaction's operations.
pub(super) fn parts_of_txn<'de, D: Deserializer<'de>, T: Deserialize<'de>>(input: D) -> Result<T, D::Error> {
    if IS_WITHIN_TXN.replace(true) {
        return Err(D::Error::custom("a transaction contains another one"));
    }
    let _within = WithinTxn;
    T::deserialize(input)
}

#[cfg(test)]
mod tests {
    use crate::encoding::batch::{decode_outcomes, encode_outcomes};
    use crate::results::outcome::{Answer, Outcome, Refusal};

    #[test]
    fn transactions_are_decoded_side_by_side_but_not_within_each_other() {
        let done = |answer| Answer::Txn { held: true, answers: vec![answer] };
        let refused = |why| Refusal::TxnRefused { part: 0, why: Box::new(why) };
        let read_back = |outcomes: &[Outcome]| decode_outcomes(&encode_outcomes(outcomes).unwrap());
        let flat = [Ok(done(Answer::Done)), Err(refused(Refusal::RootImmutable)), Ok(done(Answer::Done))];
        for nested in [Ok(done(done(Answer::Done))), Err(refused(refused(Refusal::RootImmutable)))] {
            assert!(read_back(&[nested]).is_err());
            assert_eq!(read_back(&flat), Ok(flat.to_vec()));
        }
    }
}
