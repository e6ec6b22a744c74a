//! The settings of the etcd front end.

use std::ops::RangeInclusive;
use std::time::Duration;

use bramah_server::EtcdOptions;
use bramah_server::internal::limit_history;

use super::source::{SettingError, Values, describe};
use super::value;

/// Parses and checks these settings.
pub(super) fn options(values: &Values) -> Result<EtcdOptions, SettingError> {
    let duration = |key| values.parse(key, |text| at_least(text, Duration::from_secs(1)));
    let mut options = EtcdOptions::default();
    options.batch_prefix = values.get("etcd.batch_prefix").map(|given| given.value);
    options.batch_delay = values.parse("etcd.batch_delay", batch_delay)?;
    if values.get("etcd.history_age").is_some() {
        options.history_age = duration("etcd.history_age")?;
    }
    options.max_request_bytes = values.parse("etcd.max_request_bytes", |text| {
        within(value::bytes(text)?, 1 << 10..=10 << 20, "1KiB to 10MiB")
    })?;
    options.max_txn_ops =
        values.parse("etcd.max_txn_ops", |text| within(value::number(text)?, 1..=65_536, "1 to 65536"))?;
    if values.get("etcd.history_bytes").is_some() {
        limit_history(&mut options, values.parse("etcd.history_bytes", value::bytes)?);
    }
    options.lease_rate = values.parse("etcd.lease_rate", value::number)?.try_into().unwrap_or(u32::MAX);
    options.progress_interval = values.parse("etcd.progress_interval", progress_interval)?;
    options.token_lifetime = duration("etcd.token_lifetime")?;
    if options.history_bytes < 1 << 20 {
        let why = "this is too small for watches to resume; it must be at least 1MiB";
        return Err(describe(&values.require("etcd.history_bytes")?, why));
    }
    if let Some(given) = values.get("etcd.listen") {
        let is_taken = |key| values.get(key).is_some_and(|other| other.value == given.value);
        if !given.value.ends_with(":0") && (is_taken("clients.listen") || is_taken("peers.listen")) {
            let why =
                "the replica listens there already; the client port serves the etcd API without this setting";
            return Err(describe(&given, why));
        }
        options.listen = Some(given.value);
    }
    Ok(options)
}

/// Parses the interval between progress notifications for idle watches.
pub fn progress_interval(text: &str) -> Result<Duration, String> {
    at_least(text, Duration::from_millis(100))
}

/// Clients of etcd give a call a few seconds, most of which an election may need.
fn batch_delay(text: &str) -> Result<Duration, String> {
    match at_least(text, Duration::from_millis(1))? {
        delay if delay > Duration::from_secs(1) => {
            Err(format!("{text:?} is too long; it must be at most 1s"))
        }
        delay => Ok(delay),
    }
}

fn within(value: u64, range: RangeInclusive<u64>, shown: &str) -> Result<usize, String> {
    if range.contains(&value) { Ok(value as usize) } else { Err(format!("it must be from {shown}")) }
}

fn at_least(text: &str, least: Duration) -> Result<Duration, String> {
    let duration = value::duration(text)?;
    if duration < least {
        Err(format!("{text:?} is too short; it must be at least {least:?}"))
    } else {
        Ok(duration)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::file;

    fn of(text: &str) -> Result<EtcdOptions, String> {
        let mut values = Values::default();
        values.override_with(file::parse(text, "test").expect("TOML")).expect("values of their kinds");
        options(&values).map_err(|error| error.to_string())
    }

    #[test]
    fn a_size_of_the_history_is_a_hard_limit_even_if_it_is_the_default() {
        let mut limited = EtcdOptions::default();
        limit_history(&mut limited, 512 << 20);
        assert_eq!(format!("{:?}", of("[etcd]\nhistory_bytes = '512MiB'").unwrap()), format!("{limited:?}"));
    }

    #[test]
    fn values_that_would_do_harm_are_refused() {
        assert_eq!(of("[etcd]\nlisten = '0.0.0.0:2379'").unwrap().listen.unwrap(), "0.0.0.0:2379");
        assert_eq!(of("[etcd]\nlease_rate = 9").unwrap().lease_rate, 9);
        let batching = of("[etcd]\nbatch_prefix = '/Ä b/'\nbatch_delay = '1s'").unwrap();
        assert_eq!((batching.batch_prefix.unwrap(), batching.batch_delay.as_secs()), ("/Ä b/".to_owned(), 1));
        for (line, why) in [
            ("batch_delay = '2s'", "at most 1s"),
            ("history_age = '0s'", "at least 1s"),
            ("history_bytes = '1KiB'", "at least 1MiB"),
            ("progress_interval = '1ms'", "at least 100ms"),
            ("listen = '127.0.0.1:7501'", "listens there already"),
        ] {
            let error = of(&format!("[etcd]\n{line}")).unwrap_err();
            assert!(error.contains(why), "{error}");
        }
    }
}
