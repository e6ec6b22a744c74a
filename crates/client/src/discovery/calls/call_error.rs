//! Why a call to a service failed.

use std::sync::Arc;
use std::time::Duration;

use bramah_balance::{GiveUp, PickError};

use super::connector::BoxError;

/// Why a call to a service failed. After several attempts, this is the error of the last attempt that may
/// have been executed. If there is no such attempt, it is the error of the last one.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// No instance is available. The call was not sent.
    #[error("{service}: {source}")]
    NoInstance {
        /// The service name.
        service: Arc<str>,
        /// Why there is no instance.
        source: PickError,
    },
    /// None of the attempts was sent, because the client could not connect to the instance.
    #[error(
        "{service}: instance {instance} could not be reached, so the call was not sent: {source}{}",
        given_up(give_up)
    )]
    NotSent {
        /// The service name.
        service: Arc<str>,
        /// The instance of this attempt.
        instance: Arc<str>,
        /// What went wrong.
        source: BoxError,
        /// Why the call was not retried.
        give_up: Option<GiveUp>,
    },
    /// The call was sent and failed. It may have been executed.
    #[error("{service}: the call failed at instance {instance}: {source}{}", given_up(give_up))]
    Failed {
        /// The service name.
        service: Arc<str>,
        /// The instance of this attempt.
        instance: Arc<str>,
        /// What went wrong.
        source: BoxError,
        /// Why the call was not retried. It is `None` if the call is not safe to repeat, or there was no
        /// other instance.
        give_up: Option<GiveUp>,
    },
    /// The call was sent, and no response arrived in time. It may have been executed.
    #[error("{service}: instance {instance} did not answer within {} ms{}", waited.as_millis(), given_up(give_up))]
    TimedOut {
        /// The service name.
        service: Arc<str>,
        /// The instance of this attempt.
        instance: Arc<str>,
        /// How long the client waited.
        waited: Duration,
        /// Why the call was not retried. It is `None` if the call is not safe to repeat, or there was no
        /// other instance.
        give_up: Option<GiveUp>,
    },
    /// The request needs encryption, which this channel does not support. It was not sent.
    #[error("{service}: an https:// request needs TLS, which this channel does not support: use http://")]
    Unencrypted {
        /// The service name.
        service: Arc<str>,
    },
}

fn given_up(give_up: &Option<GiveUp>) -> String {
    give_up.as_ref().map_or_else(String::new, |why| format!(" ({why})"))
}

impl CallError {
    /// Whether any attempt may have been executed. If this is `false`, none was.
    #[must_use]
    pub fn may_have_been_done(&self) -> bool {
        matches!(self, Self::Failed { .. } | Self::TimedOut { .. })
    }

    pub(super) fn giving_up(mut self, why: GiveUp) -> Self {
        match &mut self {
            Self::NoInstance { .. } | Self::Unencrypted { .. } => {}
            Self::NotSent { give_up, .. } | Self::Failed { give_up, .. } | Self::TimedOut { give_up, .. } => {
                *give_up = Some(why);
            }
        }
        self
    }
}
