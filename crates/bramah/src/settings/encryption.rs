//! The settings for TLS and for the keys of tokens.

use std::path::PathBuf;

use bramah_server::{CertificateFiles, PortTls, ServerOptions};

use super::source::{SettingError, Values, describe};
use super::value;

/// Parses and checks these settings.
pub(super) fn options(values: &Values) -> Result<ServerOptions, SettingError> {
    let path = |key: &str| values.get(key).map(|given| PathBuf::from(given.value));
    let all = certificate(values, "tls.cert", "tls.key")?;
    let clients = certificate(values, "clients.tls_cert", "clients.tls_key")?;
    let authorities = path("tls.ca");
    for key in ["tls.ca", "tls.member_name"] {
        needs(values, key, all.is_some(), "tls.cert")?;
    }
    needs(values, "clients.tls_ca", clients.is_some() || all.is_some(), "clients.tls_cert")?;
    let clients_authorities = path("clients.tls_ca").or_else(|| authorities.clone());
    let mut options = ServerOptions::default();
    options.clients_tls = clients
        .or_else(|| all.clone())
        .map(|certificate| PortTls { certificate, authorities: clients_authorities });
    options.peers_tls = all.map(|certificate| PortTls { certificate, authorities: authorities.clone() });
    if options.peers_tls.is_some() && authorities.is_none() {
        return Err(SettingError::new(
            "`tls.ca` is missing: replicas authenticate each other with certificates from this CA. To use TLS only for clients, set `clients.tls_cert` instead of `tls.cert`",
        ));
    }
    options.member_name = values.get("tls.member_name").map(|given| given.value);
    options.accept_plain_text = values.parse("tls.accept_plain_text", value::switch)?;
    options.require_tls = values.parse("require_tls", value::switch)?;
    options.token_keys = path("token_keys");
    options.mirror_credentials = path("mirror_credentials");
    Ok(options)
}

/// The key may be in the file of the certificate.
fn certificate(values: &Values, cert: &str, key: &str) -> Result<Option<CertificateFiles>, SettingError> {
    let Some(certificates) = values.get(cert).map(|given| PathBuf::from(given.value)) else {
        needs(values, key, false, cert)?;
        return Ok(None);
    };
    let key = values.get(key).map_or_else(|| certificates.clone(), |given| PathBuf::from(given.value));
    Ok(Some(CertificateFiles { certificates, key }))
}

fn needs(values: &Values, key: &str, is_met: bool, other: &str) -> Result<(), SettingError> {
    match values.get(key).filter(|_| !is_met) {
        Some(given) => Err(describe(&given, &format!("it has no effect without `{other}`: set both"))),
        None => Ok(()),
    }
}
