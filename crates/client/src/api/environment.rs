//! Takes the settings of a client from the variables of the command line.

use super::builder::ClientBuilder;
use super::client::Client;
use crate::error::Error;
use crate::session::settings::invalid;

/// Those of `bramah dev`.
const DEFAULT_ADDRESSES: &str = "127.0.0.1:7501,127.0.0.1:7511,127.0.0.1:7521";

impl Client {
    /// Begins a client with the variables that the command line reads: `BRAMAH_ADDRESSES`, `BRAMAH_EXPECT_CELL`,
    /// `BRAMAH_TOKEN_FILE`, `BRAMAH_CA_FILE`, `BRAMAH_CERT_FILE`, `BRAMAH_CERT_KEY_FILE` and `BRAMAH_SERVER_NAME`. An empty
    /// one counts as absent. The addresses default to those of `bramah dev`.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if a key is given without its certificate, or if the variables ask for TLS and the
    /// feature `tls` is off.
    pub fn builder_from_env() -> Result<ClientBuilder, Error> {
        builder_from(|name| std::env::var_os(name).map(|value| value.to_string_lossy().into_owned()))
    }
}

fn builder_from(variables: impl Fn(&str) -> Option<String>) -> Result<ClientBuilder, Error> {
    let get = |name: &str| variables(&format!("BRAMAH_{name}")).filter(|value| !value.trim().is_empty());
    let addresses = get("ADDRESSES").unwrap_or_else(|| DEFAULT_ADDRESSES.to_owned());
    let mut builder =
        Client::builder().addresses(addresses.replace(|it: char| it == ';' || it.is_whitespace(), ","));
    if let Some(cell) = get("EXPECT_CELL") {
        builder = builder.expect_cell(cell);
    }
    if let Some(file) = get("TOKEN_FILE") {
        builder = builder.token_file(file);
    }
    match ["CA_FILE", "CERT_FILE", "CERT_KEY_FILE", "SERVER_NAME"].map(get) {
        [None, None, None, None] => Ok(builder),
        [_, None, Some(_), _] => invalid("BRAMAH_CERT_KEY_FILE is set without BRAMAH_CERT_FILE".to_owned()),
        #[cfg(not(feature = "tls"))]
        _ => invalid(
            "the BRAMAH_ variables ask for TLS, which needs the feature `tls` of bramah-client".to_owned(),
        ),
        #[cfg(feature = "tls")]
        [authorities, certificate, key, name] => {
            builder = authorities.into_iter().fold(builder, ClientBuilder::tls_ca);
            builder = name.into_iter().fold(builder, ClientBuilder::tls_name);
            Ok(match certificate {
                Some(certificate) => builder.tls_cert(&certificate, key.as_ref().unwrap_or(&certificate)),
                None => builder,
            })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from(variables: &[(&str, &str)]) -> Result<ClientBuilder, Error> {
        builder_from(|name| variables.iter().find(|it| it.0 == name).map(|it| it.1.to_owned()))
    }

    #[test]
    fn the_variables_of_the_command_line_count_unless_they_are_empty() {
        let plain = from(&[("BRAMAH_ADDRESSES", "a:1; b:2 c:3"), ("BRAMAH_CA_FILE", "")]).unwrap();
        assert_eq!(plain.addresses, ["a:1", "b:2", "c:3"]);
        assert!(!plain.security.is_on);
        assert_eq!(from(&[]).unwrap().addresses.join(","), DEFAULT_ADDRESSES);
        assert!(from(&[("BRAMAH_CERT_KEY_FILE", "key")]).is_err());
        let secure = from(&[("BRAMAH_CA_FILE", "ca.pem")]);
        assert_eq!(secure.is_ok_and(|builder| builder.security.is_on), cfg!(feature = "tls"));
    }
}
