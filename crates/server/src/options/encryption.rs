//! Which ports of a replica speak TLS, and with which certificates.

use std::sync::Arc;

use bramah_cell::StartError;
use bramah_server_front::dialer::Dialer;
use bramah_server_front::encryption::{PortTls, is_loopback};
use bramah_server_front::identity::token_keys::TokenKeys;
use bramah_server_front::reports::shared_settings::SharedSettings;
use bramah_wire::tls::{AcceptSettings, ConnectSettings, TlsTransport, member_name};
use bramah_wire::transport::{Tcp, Transport};

use super::server::ServerOptions;

impl ServerOptions {
    /// The connections between the replicas of `cell`. This reads files.
    pub(crate) fn peer_transport(&self, cell: &str) -> Result<Arc<dyn Transport>, StartError> {
        let Some(tls) = &self.peers_tls else { return Ok(Arc::new(Tcp)) };
        if tls.authorities.is_none() {
            return Err(StartError::Config(
                "replicas need the certificate authority that signs their certificates to authenticate \
                 each other: set `tls.ca`"
                    .into(),
            ));
        }
        let name = self.member_name.clone().unwrap_or_else(|| member_name(cell));
        let accept = AcceptSettings { callers: Some(name.clone()), ..self.accept(tls) };
        let connect = ConnectSettings {
            authorities: tls.authorities.clone(),
            certificate: Some(tls.certificate.clone()),
            name: Some(name),
            plain_text: self.accept_plain_text,
        };
        secured(Some(&connect), &accept)
    }

    /// Listens for clients, which speak HTTP/2 or HTTP/1.1. This reads files. Every port for clients should use it.
    pub(crate) fn client_transport(&self) -> Result<Arc<dyn Transport>, StartError> {
        match &self.clients_tls {
            Some(tls) => secured(None, &AcceptSettings { http1: true, ..self.accept(tls) }),
            None => Ok(Arc::new(Tcp)),
        }
    }

    fn accept(&self, tls: &PortTls) -> AcceptSettings {
        AcceptSettings {
            certificate: tls.certificate.clone(),
            authorities: tls.authorities.clone(),
            callers: None,
            http1: false,
            plain_text: self.accept_plain_text,
        }
    }

    /// Whether the certificates of clients identify them.
    pub(crate) fn identifies_by_certificate(&self) -> bool {
        self.clients_tls.as_ref().is_some_and(|tls| tls.authorities.is_some())
    }

    /// Returns a warning for each port that accepts plain text and is reachable from other machines, given these listen
    /// addresses.
    ///
    /// # Errors
    /// If there is such a port and TLS is required.
    pub fn check_plain_text(&self, clients: &str, peers: &str) -> Result<Vec<String>, StartError> {
        let mut ports = vec![("client", clients, &self.clients_tls), ("peer", peers, &self.peers_tls)];
        ports.extend(self.etcd.listen.as_deref().map(|address| ("etcd client", address, &self.clients_tls)));
        ports.extend(
            self.consul.listen.as_deref().map(|address| ("Consul client", address, &self.clients_tls)),
        );
        let is_open = |tls: &Option<PortTls>| tls.is_none() || self.accept_plain_text;
        let open = ports.iter().filter(|(_, address, tls)| !is_loopback(address) && is_open(tls));
        let found: Vec<String> = open
            .map(|(who, address, _)| {
                format!(
                    "the {who} port, {address}, accepts plain text, which others can read and change on \
                     the network"
                )
            })
            .collect();
        if self.require_tls && !found.is_empty() {
            return Err(StartError::Config(format!(
                "TLS is required, but {}: set `tls.cert`, `tls.key` and `tls.ca`, and do not set \
                 `tls.accept_plain_text`",
                found.join(", and ")
            )));
        }
        Ok(found)
    }

    /// Connects to other cells, and to the etcd of a move.
    pub(crate) fn dialer(&self) -> Dialer {
        let own_authorities = self.clients_tls.as_ref().and_then(|tls| tls.authorities.clone());
        Dialer::new(self.mirror_credentials.clone(), own_authorities, self.require_tls)
    }

    /// What the status says of the settings. This reads files.
    pub(crate) fn with_fingerprints(&self, keys: Arc<TokenKeys>) -> SharedSettings {
        let of_peers = self.peers_tls.as_ref().and_then(|tls| tls.authorities.clone());
        let of_clients = self.clients_tls.as_ref().and_then(|tls| tls.authorities.clone());
        let of_clients = of_clients.filter(|file| Some(file) != of_peers.as_ref());
        let named = [("tls.ca", of_peers), ("clients.tls_ca", of_clients)];
        let authorities = named.into_iter().filter_map(|(key, file)| Some((key, file?))).collect();
        SharedSettings::new(self.shared_settings.clone(), keys, authorities)
    }

    /// The files of all ports that speak TLS.
    pub(crate) fn tls_files(&self) -> Vec<PortTls> {
        [&self.clients_tls, &self.peers_tls].into_iter().flatten().cloned().collect()
    }
}

fn secured(
    connect: Option<&ConnectSettings>,
    accept: &AcceptSettings,
) -> Result<Arc<dyn Transport>, StartError> {
    let transport = TlsTransport::new(Arc::new(Tcp), connect, Some(accept));
    Ok(Arc::new(transport.map_err(|error| StartError::Config(error.to_string()))?))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use bramah_wire::tls::CertificateFiles;

    use super::*;

    fn port() -> Option<PortTls> {
        let file = Path::new("a.pem").to_owned();
        let certificate = CertificateFiles { certificates: file.clone(), key: file.clone() };
        Some(PortTls { certificate, authorities: Some(file) })
    }

    /// Guarantee A-6: plain text that others can reach is named, and refused if TLS is required.
    #[test]
    fn plain_text_beyond_this_machine_is_named() {
        let local = ("localhost:1", "[::1]:2");
        let open = ("0.0.0.0:1", "10.0.0.1:2");
        let plain = ServerOptions { require_tls: true, ..ServerOptions::default() };
        let secure = ServerOptions { clients_tls: port(), peers_tls: port(), ..plain.clone() };
        let moving = ServerOptions { accept_plain_text: true, ..secure.clone() };
        for options in [&plain, &secure, &moving] {
            assert!(options.check_plain_text(local.0, local.1).is_ok(), "nobody else reaches the ports");
        }
        assert!(secure.check_plain_text(open.0, open.1).is_ok());
        for options in [&plain, &moving] {
            let error = options.check_plain_text(open.0, open.1).expect_err("plain text").to_string();
            assert!(error.contains("client port, 0.0.0.0:1") && error.contains("10.0.0.1:2"), "{error}");
        }
        let tolerant = ServerOptions { require_tls: false, ..plain };
        let warnings = tolerant.check_plain_text(open.0, open.1).expect("it only warns");
        assert_eq!(warnings.len(), 2, "{warnings:?}");
    }

    #[test]
    fn replicas_need_an_authority() {
        let tls = port().map(|port| PortTls { authorities: None, ..port });
        let options = ServerOptions { peers_tls: tls, ..ServerOptions::default() };
        let error = options.peer_transport("west").err().expect("no authority").to_string();
        assert!(error.contains("`tls.ca`"), "{error}");
    }
}
