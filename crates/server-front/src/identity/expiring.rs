//! The tokens and certificates that callers use shortly before their end (guarantee A-15).
//!
//! The members exchange their tables every second, because a caller may use its old credential at one replica and its new one
//! at another. All times are in seconds since 1970. They only decide about a notice.

use std::collections::BTreeMap;

use bramah_cell::backup::utc_text;
use bramah_machine::Principal;
use parking_lot::RwLock;

const HOUR: u64 = 3_600;
const DAY: u64 = 24 * HOUR;
const WEEK: u64 = 7 * DAY;
const MONTH: u64 = 30 * DAY;
/// Certificates for 90 days are commonly renewed with a month left, so they do not count as long-lived.
const LONG_LIFE: u64 = 100 * DAY;

/// How often an open stream counts as a use of a credential that ends soon.
pub(super) const STREAM_USE_EVERY: u64 = 10;
/// A credential with a successor is out of use after this time, or after twice its longest pause.
const SHORTEST_SILENCE: u64 = 2 * STREAM_USE_EVERY + 5;

/// How many credentials are kept. Between two sweeps, the table may have twice as many.
const MAX_KEPT: usize = 1_000;
/// How many principals get a notice of their own. The others share one.
const MAX_NOTICES: usize = 20;

/// A token or a certificate that a caller has shown.
#[derive(Clone, Copy)]
pub(super) struct Credential<'a> {
    pub(super) principal: &'a Principal,
    /// Only a certificate says when it began.
    pub(super) begins: Option<u64>,
    pub(super) expires: Option<u64>,
}

impl Credential<'_> {
    pub(super) fn ends_soon(self, now: u64) -> bool {
        // A superuser's token is meant to last for one repair.
        let is_watched = !self.principal.is_superuser() && !self.principal.name().is_empty();
        self.expires.filter(|_| is_watched).is_some_and(|expires| {
            let is_long_lived = self.begins.is_some_and(|begins| expires.saturating_sub(begins) > LONG_LIFE);
            expires.saturating_sub(now) < if is_long_lived { MONTH } else { WEEK }
        })
    }
}

/// What is known of the use of one credential.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct CredentialUse {
    #[prost(string, tag = "1")]
    principal: String,
    #[prost(uint64, tag = "2")]
    expires: u64,
    #[prost(bool, tag = "3")]
    is_certificate: bool,
    #[prost(uint64, tag = "4")]
    last_used: u64,
    /// The longest time between two uses.
    #[prost(uint64, tag = "5")]
    longest_pause: u64,
    /// The principal has also used a credential that ends later.
    #[prost(bool, tag = "6")]
    has_successor: bool,
}

impl CredentialUse {
    fn is_in_use(&self, now: u64) -> bool {
        let patience =
            if self.has_successor { (2 * self.longest_pause).clamp(SHORTEST_SILENCE, HOUR) } else { HOUR };
        now.saturating_sub(self.last_used) < patience
    }

    fn notice(&self, now: u64) -> String {
        let CredentialUse { principal, expires, is_certificate, .. } = self;
        let (kind, command) =
            if *is_certificate { ("certificate", "cert user") } else { ("token", "token create") };
        let verb = if *expires > now { "expires" } else { "expired" };
        let time = utc_text(expires.saturating_mul(1_000));
        format!("the {kind} of {principal} {verb} at {time}: give it a new one from `bramah {command}`")
    }
}

type Table = BTreeMap<(Principal, u64), CredentialUse>;

/// The credentials that end soon, by their principals and ends.
#[derive(Debug, Default)]
pub struct ExpiringCredentials(RwLock<Table>);

impl ExpiringCredentials {
    /// Notes a use. This takes the lock for writing at most once a second for each credential.
    pub(super) fn note(&self, credential: Credential<'_>, now: u64) {
        let ends_soon = credential.ends_soon(now);
        let table = self.0.read();
        if table.is_empty() && !ends_soon {
            return;
        }
        let key = (credential.principal.clone(), credential.expires.unwrap_or(u64::MAX));
        let earlier = (key.0.clone(), 0)..key.clone();
        let succeeds_another = table.range(earlier.clone()).any(|(_, it)| !it.has_successor);
        let is_news =
            ends_soon && table.get(&key).map_or(table.len() < 2 * MAX_KEPT, |it| it.last_used < now);
        drop(table);
        if !succeeds_another && !is_news {
            return;
        }
        let mut table = self.0.write();
        table.range_mut(earlier).for_each(|(_, it)| it.has_successor = true);
        if is_news {
            let known = table.entry(key).or_insert_with_key(|(principal, expires)| CredentialUse {
                principal: principal.name().to_owned(),
                expires: *expires,
                is_certificate: credential.begins.is_some(),
                last_used: now,
                longest_pause: 0,
                has_successor: false,
            });
            known.longest_pause = known.longest_pause.max(now.saturating_sub(known.last_used));
            known.last_used = known.last_used.max(now);
        }
    }

    /// For the other members.
    pub(crate) fn all(&self) -> Vec<CredentialUse> {
        self.0.read().values().cloned().collect()
    }

    /// Adds what other members know, and forgets what is old or too much.
    pub(crate) fn merge(&self, of_others: impl IntoIterator<Item = CredentialUse>, now: u64) {
        let mut table = self.0.write();
        for other in of_others {
            let Ok(principal) = Principal::named(&other.principal) else { continue };
            let known = table.entry((principal, other.expires)).or_insert_with(|| other.clone());
            known.last_used = known.last_used.max(other.last_used);
            known.longest_pause = known.longest_pause.max(other.longest_pause);
            known.has_successor |= other.has_successor;
        }
        // One that is out of use stays for the hour, or a member that does not know its successor would bring it back.
        table.retain(|_, it| now.saturating_sub(it.last_used) < HOUR);
        if table.len() > MAX_KEPT {
            let mut all = Vec::from_iter(std::mem::take(&mut *table));
            all.sort_by_key(|(_, it)| (!it.is_in_use(now), it.expires));
            table.extend(all.into_iter().take(MAX_KEPT));
        }
    }

    /// The first to end of each principal's credentials in use. The most urgent come first.
    fn in_use(&self, now: u64) -> Vec<CredentialUse> {
        let mut found = Vec::from_iter(self.0.read().values().filter(|it| it.is_in_use(now)).cloned());
        found.dedup_by(|later, earlier| later.principal == earlier.principal);
        found.sort_by_key(|it| it.expires);
        found
    }

    /// For each principal, when the first of its credentials in use ends. The earliest come first.
    pub fn ends(&self, now: u64) -> Vec<u64> {
        self.in_use(now).iter().map(|it| it.expires).collect()
    }

    pub(crate) fn notices(&self, now: u64) -> Vec<String> {
        let all = self.in_use(now);
        let (urgent, others) = all.split_at(all.len().min(MAX_NOTICES));
        let names = Vec::from_iter(others.iter().map(|it| &*it.principal)).join(", ");
        let of_others =
            (!others.is_empty()).then(|| format!("further credentials expire soon: those of {names}"));
        urgent.iter().map(|it| it.notice(now)).chain(of_others).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_800_000_000;

    fn token(table: &ExpiringCredentials, name: &str, left: Option<u64>, at: u64) {
        let principal = &Principal::named(name).expect("a name");
        table.note(Credential { principal, begins: None, expires: left.map(|left| NOW + left) }, NOW + at);
    }

    #[test]
    fn a_week_is_soon_and_so_is_a_month_of_a_long_life() {
        let principal = &Principal::named("ann").expect("a name");
        for (life_days, left_days, expected) in [
            (None, 6, true),
            (None, 8, false),
            (Some(90), 29, false),
            (Some(90), 6, true),
            (Some(365), 29, true),
            (Some(365), 31, false),
        ] {
            let expires = NOW + left_days * DAY;
            let credential = Credential {
                principal,
                begins: life_days.map(|days| expires - days * DAY),
                expires: Some(expires),
            };
            assert_eq!(credential.ends_soon(NOW), expected, "{left_days} of {life_days:?} days");
        }
        assert!(
            !Credential { principal: &Principal::superuser(), begins: None, expires: Some(NOW) }
                .ends_soon(NOW)
        );
    }

    #[test]
    fn a_notice_lasts_for_an_hour_after_the_last_use() {
        let table = ExpiringCredentials::default();
        token(&table, "ann", Some(60), 0);
        token(&table, "bob", None, 0);
        assert!(table.notices(NOW)[0].starts_with("the token of ann expires at 2027-01-15"));
        assert!(table.notices(NOW + HOUR - 1)[0].contains("expired at"));
        assert_eq!([table.ends(NOW), table.ends(NOW + HOUR)], [vec![NOW + 60], vec![]]);
    }

    #[test]
    fn a_notice_ends_when_only_a_later_credential_is_used_at_any_replica() {
        let [first, second] = [(); 2].map(|()| ExpiringCredentials::default());
        let exchange = |at| {
            second.merge(first.all(), NOW + at);
            first.merge(second.all(), NOW + at);
        };
        token(&first, "ann", Some(DAY), 0);
        exchange(1);
        token(&second, "ann", None, 2);
        exchange(3);
        assert_eq!(first.ends(NOW + 3), [NOW + DAY]);
        assert!(first.ends(NOW + 30).is_empty() && second.ends(NOW + 30).is_empty());

        // Another host of the principal still has the old one, and calls every ten minutes.
        token(&first, "ann", Some(DAY), 600);
        exchange(601);
        assert_eq!(second.ends(NOW + 1_199), [NOW + DAY]);
    }

    #[test]
    fn a_crowd_takes_bounded_memory_and_the_earliest_ends_stay() {
        let table = ExpiringCredentials::default();
        for second in 0..2 {
            (0..2_500)
                .rev()
                .for_each(|number| token(&table, &format!("p{number}"), Some(DAY + number), second));
            assert!(table.all().len() <= 2 * MAX_KEPT);
            table.merge([], NOW);
        }
        token(&table, "urgent", Some(5), 2);
        table.merge([], NOW);
        assert_eq!((table.all().len(), table.ends(NOW)[0]), (MAX_KEPT, NOW + 5));
        assert_eq!(table.notices(NOW).len(), MAX_NOTICES + 1);
    }
}
