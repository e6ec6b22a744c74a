//! The checker of mirrors accepts skipped states, and nothing else.

use bramah_checkers::check::mirrors::{Contents, Sample, check};

fn contents(values: &[&'static str]) -> Contents {
    values.iter().enumerate().map(|(name, value)| (name.to_string(), (*value).into())).collect()
}

fn is_clean(samples: &[(u64, Option<u64>, &[&'static str])]) -> bool {
    let source = [(2, contents(&["a", "a"])), (5, contents(&["b", "b"])), (6, contents(&["c"]))];
    let samples = samples.iter().map(|&(start, revision, values)| Sample {
        process: (1, start),
        revision,
        contents: contents(values),
    });
    check(&source.into(), &samples.collect::<Vec<_>>()).is_clean()
}

#[test]
fn only_states_of_the_source_in_their_order_are_accepted() {
    assert!(is_clean(&[(1, None, &[]), (1, Some(4), &["a", "a"]), (1, Some(9), &["c"])]));
    assert!(is_clean(&[(1, Some(6), &["c"]), (2, Some(2), &["a", "a"])]), "a restart replays the log");
    assert!(!is_clean(&[(1, Some(6), &["c"]), (1, Some(2), &["a", "a"])]), "it went back");
    assert!(!is_clean(&[(1, Some(2), &["b", "a"])]), "half a transaction");
    assert!(!is_clean(&[(1, Some(5), &["a", "a"])]), "older than it says");
    assert!(!is_clean(&[(1, Some(6), &["c", "b"])]), "a missed deletion");
    assert!(!is_clean(&[(1, None, &["a"])]), "a part of the first copy");
}
