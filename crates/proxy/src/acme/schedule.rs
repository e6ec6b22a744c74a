//! When a certificate is ordered, renewed or tried again. Times are seconds since 1970, by the authority's clock.

use std::ops::Range;

use bramah_balance::key_of;
use bramah_routes::internal::{Certificate, Record, Setback};

const HOUR: u64 = 3_600;
/// Four attempts fit into the first hour. Let's Encrypt allows five failed validations in one.
const AFTER_REFUSALS: [u64; 6] = [60, 240, 960, HOUR, 3 * HOUR, 6 * HOUR];
const AFTER_OUTAGES: [u64; 7] = [2, 5, 15, 30, 60, 120, 300];
/// The longest wait that an authority can demand.
const LONGEST_WAIT: u64 = 7 * 24 * HOUR;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Task {
    Order,
    /// Take the next step of the order under way.
    Continue,
    /// Ask the authority when to renew.
    Ask,
    /// Delete the record of a host that needs no certificate any more.
    Forget,
}

/// What is due for a host. `is_wanted` says whether it needs a certificate from this authority.
pub(super) fn due(record: &Record, authority: &str, is_wanted: bool, now: u64) -> Option<Task> {
    let renewal = record.renewal.as_ref().filter(|it| it.authority == authority && now < it.at);
    let has_expired = record.certificate.as_ref().map(|it| it.not_after <= now);
    match renewal {
        _ if record.setback.as_ref().is_some_and(|it| now < it.retry_at) => None,
        // A record that says nothing but that its certificate was removed must stay.
        _ if !is_wanted => {
            has_expired.unwrap_or(record.order.is_some() || record.setback.is_some()).then_some(Task::Forget)
        }
        _ if record.order.is_some() => Some(Task::Continue),
        Some(renewal) => (now >= renewal.ask_at).then_some(Task::Ask),
        None => Some(Task::Order),
    }
}

/// When to renew a certificate that was issued at `issued`: within the window that the authority suggests, or after two thirds of its
/// life. No advice makes the proxies order again and again, or wait for the end.
pub(super) fn renew_at(certificate: &Certificate, issued: u64, window: Option<Range<u64>>) -> u64 {
    // Authorities date a certificate back.
    let life = certificate.not_after.saturating_sub(issued);
    let spread = key_of(certificate.chain.concat().as_bytes());
    let advised = window
        .map(|window| window.start.saturating_add(spread % window.end.saturating_sub(window.start).max(1)));
    advised.unwrap_or(issued + life / 3 * 2).clamp(issued + (life / 4).min(HOUR), issued + life - life / 5)
}

/// When to ask for advice again, if the authority wants this pause.
pub(super) fn ask_at(pause: Option<u64>, now: u64) -> u64 {
    now + pause.unwrap_or(6 * HOUR).clamp(60, 24 * HOUR)
}

/// The setback after another failure.
pub(super) fn setback(
    before: Option<Setback>,
    is_refusal: bool,
    error: String,
    demanded: Option<u64>,
    now: u64,
) -> Setback {
    let Setback { refusals, outages, .. } = before.unwrap_or_default();
    let nth = |pauses: &[u64], count: u32| pauses[(count as usize).min(pauses.len() - 1)];
    let (pause, refusals, outages) = match is_refusal {
        true => (nth(&AFTER_REFUSALS, refusals), refusals.saturating_add(1), 0),
        false => (nth(&AFTER_OUTAGES, outages), refusals, outages.saturating_add(1)),
    };
    Setback {
        authority: None,
        error,
        refusals,
        outages,
        retry_at: now + pause.max(demanded.unwrap_or(0).min(LONGEST_WAIT)),
    }
}

#[cfg(test)]
mod tests {
    use bramah_routes::internal::Renewal;

    use super::*;

    fn lasting(seconds: u64) -> Certificate {
        Certificate {
            names: Vec::new(),
            not_before: 0,
            not_after: 1_000 + seconds,
            chain: vec!["x".into()],
            key: String::new(),
        }
    }

    #[test]
    fn a_renewal_follows_the_advice_but_comes_neither_at_once_nor_at_the_end() {
        assert_eq!(renew_at(&lasting(90), 1_000, None), 1_060);
        assert!((1_040..1_050).contains(&renew_at(&lasting(90), 1_000, Some(1_040..1_050))));
        assert_eq!(
            [0..1, 5_000..6_000].map(|window| renew_at(&lasting(60), 1_000, Some(window))),
            [1_015, 1_048]
        );
        assert_eq!(
            renew_at(&lasting(90 * 24 * HOUR), 1_000, Some(0..1)),
            1_000 + HOUR,
            "a revoked one is soon replaced"
        );
    }

    #[test]
    fn refusals_stay_within_the_limit_and_outages_do_not_count_as_such() {
        let (mut last, mut attempts) = (Setback::default(), 0);
        while last.retry_at < HOUR {
            (last, attempts) =
                (setback(Some(last.clone()), true, String::new(), None, last.retry_at), attempts + 1);
        }
        assert_eq!(attempts, 4);
        assert_eq!(setback(Some(last), false, String::new(), None, 0).retry_at, 2);
        assert_eq!(setback(None, true, String::new(), Some(9_000), 0).retry_at, 9_000);
    }

    #[test]
    fn a_host_is_ordered_once_and_forgotten_when_its_certificate_has_expired() {
        let renewal = Some(Renewal { authority: "a".into(), at: 1_060, ask_at: 1_030 });
        let record = Record { certificate: Some(lasting(90)), renewal, ..Record::default() };
        assert_eq!(
            [1_029, 1_030, 1_060].map(|now| due(&record, "a", true, now)),
            [None, Some(Task::Ask), Some(Task::Order)]
        );
        assert_eq!(due(&record, "b", true, 1_000), Some(Task::Order));
        assert_eq!([1_060, 1_090].map(|now| due(&record, "a", false, now)), [None, Some(Task::Forget)]);
        assert_eq!(due(&record.replaced(None, 1), "a", false, 9_000), None);
    }
}
