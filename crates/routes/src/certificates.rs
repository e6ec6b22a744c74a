//! The files in which the proxies of a table share certificates (`docs/formats.md`). Times are seconds since 1970, by the
//! authority's clock.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::table::Table;

const GIVEN: &str = "@given";
/// The longest time before its expiry at which a certificate is reported.
const WARN_BEFORE: u64 = 14 * 24 * 3_600;

/// The directory with the certificates of a table.
pub fn certificates_of(table: &str) -> String {
    format!("/certificates/{table}")
}

/// The file of a certificate that was stored by hand. That of an ordered one has just the name of its host.
pub fn file_of_given(name: &str) -> String {
    format!("{name}{GIVEN}")
}

/// The file for a host whose own file belongs to another authority. The dot hides it from proxies of 0.1.1, which would present
/// any certificate that they find.
pub fn file_of_further(host: &str, authority_hash: u64) -> String {
    format!(".{host}@{authority_hash:016x}")
}

/// The host of a record, or the name under which it was given.
pub fn name_in(file: &str) -> &str {
    file.split_once('@').map_or(file, |(name, _)| name.trim_start_matches('.'))
}

/// The hosts of a table whose plain HTTP is redirected to HTTPS.
pub fn secure_hosts(table: &Table) -> BTreeSet<&str> {
    let routes = table.routes().iter().filter(|route| !route.allow_http);
    routes.flat_map(|route| &route.hosts).map(String::as_str).filter(|host| !host.is_empty()).collect()
}

/// Whether the file with this name has a [`Record`]. The others are the locks and the accounts.
pub fn is_record(name: &str) -> bool {
    !name.starts_with('.') || name.contains('@')
}

/// Whether a certificate should have been renewed by now: in the last sixth of its life, and in its last two weeks.
pub fn is_expiring(not_before: u64, not_after: u64, now: u64) -> bool {
    not_after.saturating_sub(now) <= (not_after.saturating_sub(not_before) / 6).min(WARN_BEFORE)
}

/// All that is known of the certificate for one name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[allow(clippy::exhaustive_structs, reason = "internal")]
pub struct Record {
    /// Rises whenever the certificate is replaced or removed. A proxy brings back one that the cell has lost, by comparing this.
    pub stored_at: u64,
    /// The certificate in use.
    pub certificate: Option<Certificate>,
    /// When to renew it. `None` if it was stored by hand.
    pub renewal: Option<Renewal>,
    /// The order under way.
    pub order: Option<Order>,
    /// What has gone wrong since the last certificate was issued.
    pub setback: Option<Setback>,
}

/// A certificate with its key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "internal")]
pub struct Certificate {
    /// Its DNS names.
    pub names: Vec<String>,
    /// When it becomes valid.
    pub not_before: u64,
    /// When it expires.
    pub not_after: u64,
    /// It and its intermediate certificates, each in DER and base64.
    pub chain: Vec<String>,
    /// Its private key, encrypted.
    pub key: String,
}

/// The plan for a certificate that was ordered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "internal")]
pub struct Renewal {
    /// The directory of the authority that issued it.
    pub authority: String,
    /// When the next one is ordered.
    pub at: u64,
    /// When the authority is next asked for its advice on that.
    pub ask_at: u64,
}

/// An order that any proxy can continue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "internal")]
pub struct Order {
    /// The directory of the authority.
    pub authority: String,
    /// Where the authority has it.
    pub url: String,
    /// When it was placed.
    pub placed_at: u64,
    /// The private key of the future certificate, encrypted.
    pub key: String,
    /// What the proxies must answer.
    pub challenge: Option<Challenge>,
}

/// A challenge of the type HTTP-01 (RFC 8555 §8.3).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "internal")]
pub struct Challenge {
    /// The last segment of its path.
    pub token: String,
    /// The body of the response.
    pub answer: String,
}

/// The failed attempts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "internal")]
pub struct Setback {
    /// The last error.
    pub error: String,
    /// How often the authority has refused.
    pub refusals: u32,
    /// How often it was unavailable since the last refusal.
    pub outages: u32,
    /// When the next attempt may begin.
    pub retry_at: u64,
    /// The directory of the authority. Proxies of 0.1.1 do not write it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authority: Option<String>,
}

/// A record as users see it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[allow(clippy::exhaustive_structs, reason = "internal")]
pub struct Summary {
    /// Its host, or the first name of a given certificate.
    pub name: String,
    /// The DNS names of its certificate.
    pub names: Vec<String>,
    /// `valid`, `expiring`, `expired`, `ordering` or `failing`. The last two have no certificate yet.
    pub state: &'static str,
    /// The directory of the authority that renews it.
    pub authority: Option<String>,
    /// When it expires.
    pub expires: Option<u64>,
    /// When it is next ordered.
    pub next_order: Option<u64>,
    /// The last error since it was issued.
    pub error: Option<String>,
}

impl Record {
    /// Reads a file.
    ///
    /// # Errors
    /// If it is no record.
    pub fn decode(contents: &[u8]) -> Result<Record, serde_json::Error> {
        serde_json::from_slice(contents)
    }

    /// The contents of its file.
    pub fn encode(&self) -> Vec<u8> {
        // Texts and numbers always have an encoding.
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// The directory of the authority to which it belongs.
    pub fn authority(&self) -> Option<&str> {
        let ordered_at =
            self.renewal.as_ref().map(|it| &*it.authority).or(self.order.as_ref().map(|it| &*it.authority));
        ordered_at.or_else(|| self.setback.as_ref()?.authority.as_deref())
    }

    /// A record that supersedes this one.
    #[must_use]
    pub fn replaced(&self, certificate: Option<Certificate>, now: u64) -> Record {
        Record { stored_at: now.max(self.stored_at.saturating_add(1)), certificate, ..Record::default() }
    }

    /// `None` if it only says that a certificate was removed.
    pub fn summary(&self, file: &str, now: u64) -> Option<Summary> {
        let state = match &self.certificate {
            Some(it) if it.not_after <= now => "expired",
            Some(it) if is_expiring(it.not_before, it.not_after, now) => "expiring",
            Some(_) => "valid",
            None if self.setback.is_some() => "failing",
            None => self.order.as_ref().map(|_| "ordering")?,
        };
        Some(Summary {
            name: name_in(file).to_owned(),
            names: self.certificate.as_ref().map(|it| it.names.clone()).unwrap_or_default(),
            state,
            authority: self.authority().map(str::to_owned),
            expires: self.certificate.as_ref().map(|it| it.not_after),
            next_order: self.setback.as_ref().map(|it| it.retry_at).or(self.renewal.as_ref().map(|it| it.at)),
            error: self.setback.as_ref().map(|it| it.error.clone()),
        })
    }
}
