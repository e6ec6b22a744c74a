//! Tokens are issued, revoked and expire while a follower lags.

use super::Fault;
use crate::storm::Storm;

pub(super) struct EndingTokens;

impl Fault for EndingTokens {
    fn name(&self) -> &'static str {
        "ending tokens"
    }

    fn why(&self) -> &'static str {
        "rights begin and end in the order of the log, at whichever replica a token is shown (guarantee A-2)"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        storm
            .afterwards(self.name(), Storm::end_tokens)
            .then(|| "they come when all other faults are over".to_owned())
    }
}
