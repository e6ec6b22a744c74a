//! TLS connections, using rustls with ring.
//!
//! [`TlsTransport`] encrypts the connections of another [`Transport`](crate::transport::Transport), so
//! clients and replicas use it transparently. Certificates and keys are in PEM files, which may be replaced
//! at any time: new connections use the new files, and existing connections are unaffected ([`Renewed`]).
//!
//! The replicas of a cell authenticate each other by a name that all their certificates contain
//! ([`member_name`]). A replica of another cell has another name, so it is refused even if the same CA signed
//! both certificates.

mod file_error;
mod files;
mod renewal;
mod members;
mod connection_error;
mod configuration;
mod own_certificate;
mod refusal_log;
mod encrypted_stream;
mod plain_text;
mod connecting;
mod accepting;
mod encrypted_transport;
mod preflight;
mod unverified;

pub use accepting::AcceptSettings;
pub use configuration::{CertificateFiles, client_config, server_config};
pub use connecting::ConnectSettings;
pub use connection_error::TlsRefusal;
pub use encrypted_transport::TlsTransport;
pub use file_error::TlsError;
pub use files::{certificates, private_key, roots, system_authorities};
pub use members::member_name;
pub use renewal::{CHECK_AGAIN, FileStamps, Renewed};
pub use unverified::connect_unverified;

#[cfg(test)]
mod tests;
