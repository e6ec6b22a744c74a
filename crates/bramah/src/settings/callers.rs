//! The settings that say which callers a replica serves, and how much.

use std::net::IpAddr;
use std::num::NonZeroUsize;

use bramah_server::ServerOptions;

use super::source::{SettingError, Values, describe};
use super::value;
use crate::input;

/// A larger number is a mistake, and could exhaust the threads of the machine.
const MAX_THREADS: u64 = 1_024;

/// Parses and checks these settings.
pub(super) fn add_to(options: &mut ServerOptions, values: &Values) -> Result<(), SettingError> {
    options.http_client_rate =
        Some(values.parse("http.client_rate", value::number)?.try_into().unwrap_or(u32::MAX));
    if values.get("clients.threads").is_some() {
        options.client_threads = Some(values.parse("clients.threads", threads)?);
    }
    options.require_identity = values.parse("require_identity", value::switch)?;
    options.anonymous_dns = values.parse("dns.allow_anonymous", value::switch)?;
    if values.get("bootstrap_admin").is_some() {
        options.bootstrap_admin = Some(values.parse("bootstrap_admin", input::principal)?.name().to_owned());
    }
    if values.get("principal_rates").is_some() {
        options.principal_rates = values.parse("principal_rates", rates)?;
    }
    if values.get("http.trusted_proxies").is_some() {
        options.trusted_proxies = values.parse("http.trusted_proxies", ip_addresses)?;
    }
    let verifies_certificates = options.clients_tls.as_ref().is_some_and(|tls| tls.authorities.is_some());
    let verifies_tokens = options.token_keys.is_some() || values.get("token_key_file").is_some();
    let needing = options
        .require_identity
        .then_some("require_identity")
        .or(options.bootstrap_admin.as_ref().map(|_| "bootstrap_admin"));
    if let Some(key) = needing
        && !verifies_certificates
        && !verifies_tokens
    {
        let why = "no client could authenticate: also set `tls.ca`, `clients.tls_ca` or `token_key_file`";
        return Err(describe(&values.require(key)?, why));
    }
    Ok(())
}

fn threads(text: &str) -> Result<NonZeroUsize, String> {
    let number = value::number(text).ok().filter(|number| *number <= MAX_THREADS);
    number.and_then(|number| NonZeroUsize::new(number as usize)).ok_or_else(|| {
        format!("{text:?} is not a number from 1 to {MAX_THREADS}; without this setting, the cores decide")
    })
}

/// Names may contain blanks, so only commas and line ends separate the items.
fn rates(text: &str) -> Result<Vec<(String, u32)>, String> {
    let mut rates: Vec<(String, u32)> = Vec::new();
    for item in input::bare(text).split([',', ';', '\n']).map(input::bare).filter(|item| !item.is_empty()) {
        let wrong =
            || format!("{item:?} is not a name with a rate; write batch=100, with a rate of at least 1");
        let (name, rate) = item.rsplit_once('=').ok_or_else(wrong)?;
        let name = input::bare(name);
        let rate = value::number(rate.trim().trim_end_matches("/s")).ok();
        let rate = rate.and_then(|rate| rate.try_into().ok()).filter(|rate| *rate > 0 && !name.is_empty());
        if rates.iter().any(|(other, _)| other == name) {
            return Err(format!("{name:?} has two rates"));
        }
        rates.push((name.to_owned(), rate.ok_or_else(wrong)?));
    }
    Ok(rates)
}

fn ip_addresses(text: &str) -> Result<Vec<IpAddr>, String> {
    let parse = |item: String| {
        item.trim_matches(['[', ']'])
            .parse()
            .map_err(|_| format!("{item:?} is not a single IP address, such as 10.0.0.7"))
    };
    input::items(text).into_iter().map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_threads_are_a_sensible_number() {
        assert_eq!(threads("32").map(usize::from), Ok(32));
        for text in ["0", "-1", "auto", "1.5", "100000"] {
            assert!(threads(text).is_err(), "{text}");
        }
    }

    #[test]
    fn rates_and_proxies_are_read_as_people_write_them() {
        let expected = Ok(vec![("Jo Doe".to_owned(), 100), ("*".to_owned(), 5)]);
        for text in ["Jo Doe=100,*=5", " Jo Doe = 100/s ; *=5,", "\"Jo Doe=100\r\n*=5\""] {
            assert_eq!(rates(text), expected, "{text}");
        }
        for text in ["batch", "batch=0", "=5", "a=1,a=2", "a=-1", "a=1 b"] {
            assert!(rates(text).is_err(), "{text}");
        }
        assert_eq!(ip_addresses("10.0.0.7, ::1").map(|all| all.len()), Ok(2));
        assert!(ip_addresses("10.0.0.0/8").is_err());
    }
}
