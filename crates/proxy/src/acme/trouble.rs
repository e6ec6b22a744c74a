//! Why a step of an order has failed.

use bramah_client::with_causes;

#[derive(Debug, thiserror::Error)]
pub(super) enum Trouble {
    #[error(transparent)]
    Cell(#[from] bramah_client::Error),
    #[error(
        "the account or a certificate in the cell was encrypted with another key; give all proxies the same --acme-key-file"
    )]
    ForeignKey,
    /// The order has ended.
    #[error("{0}")]
    Refused(String),
    /// The order may go on.
    #[error("the authority is unavailable: {0}")]
    Unavailable(String),
    #[error("the authority does not know the account, so a new one is created")]
    UnknownAccount,
    #[error("the authority stays unavailable, so another proxy may try")]
    Unreachable,
}

impl From<instant_acme::Error> for Trouble {
    fn from(error: instant_acme::Error) -> Self {
        let problem = match error {
            instant_acme::Error::Api(problem) => problem,
            instant_acme::Error::Other(cause) => {
                return Trouble::Unavailable(with_causes(&*cause).to_string());
            }
            other => return Trouble::Unavailable(other.to_string()),
        };
        let kind = problem.r#type.as_deref().and_then(|urn| urn.rsplit(':').next()).unwrap_or("unknown");
        let text = format!("{} ({kind})", problem.detail.as_deref().unwrap_or("no reason was given"));
        match kind {
            "accountDoesNotExist" => Trouble::UnknownAccount,
            _ if kind == "badNonce" || problem.status >= Some(500) => Trouble::Unavailable(text),
            _ => Trouble::Refused(format!("the authority refuses: {text}")),
        }
    }
}

impl From<rcgen::Error> for Trouble {
    fn from(error: rcgen::Error) -> Self {
        Trouble::Refused(format!("cannot create a key: {error}"))
    }
}

impl From<rustls::Error> for Trouble {
    fn from(error: rustls::Error) -> Self {
        Trouble::Refused(format!("cannot encrypt a key: {error}"))
    }
}
