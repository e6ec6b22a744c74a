//! The checkers of Consul's API, with right and wrong answers.

use bramah_checkers::check::consul::{Hold, Item, Read, Records, Swap, check};

fn findings(records: Records) -> String {
    check(&records).map(|report| report.anomalies.concat()).concat()
}

#[test]
fn swaps_form_one_chain() {
    let after = |answer, invoked, replaces, is_done| {
        let first = Swap { invoked: 0, replaces: None, answer };
        let second = Swap { invoked, replaces, answer: Some((9, is_done)) };
        findings(Records { swaps: vec![first, second], ..Records::default() })
    };
    assert_eq!(after(Some((2, true)), 3, Some(0), true), "");
    assert_eq!(after(Some((2, true)), 1, None, false), "", "it lost a race");
    assert_eq!(after(None, 3, Some(0), true) + &after(None, 3, None, true), "", "an unknown outcome");
    assert!(after(Some((2, false)), 3, Some(0), true).contains("answered with false"));
    assert!(after(Some((2, true)), 1, None, true).contains("the same value"));
    assert!(after(Some((2, true)), 3, None, false).contains("had replaced"));
}

#[test]
fn holds_of_a_key_do_not_overlap() {
    let hold = |key: &str, from, until| Hold { key: key.into(), session: format!("{from}"), from, until };
    let beside = |other| findings(Records { holds: vec![hold("a", 2, 6), other], ..Records::default() });
    assert_eq!(beside(hold("a", 6, 9)) + &beside(hold("b", 3, 9)), "");
    assert_eq!(beside(hold("a", 4, 1)), "", "the grant arrived after the end of its session");
    assert!(beside(hold("a", 5, 9)).contains("two holders"));
    assert!(beside(hold("a", 1, 3)).contains("two holders"));
}

fn read(current_at: u64, returned: u64, index: u64, items: &[&str]) -> Read {
    let items = items.iter().map(|name| (*name).to_owned()).collect();
    Read { current_at, returned, index, items, ..Read::default() }
}

#[test]
fn an_index_rises_with_each_change() {
    let then = |next| findings(Records { reads: vec![read(1, 3, 7, &["a"]), next], ..Records::default() });
    assert_eq!(then(read(4, 5, 7, &["a"])) + &then(read(4, 5, 8, &[])), "");
    assert_eq!(then(read(2, 5, 6, &[])), "", "it is concurrent or stale");
    assert_eq!(then(Read { query: "another".into(), ..read(4, 5, 6, &[]) }), "");
    assert!(then(read(4, 5, 6, &[])).contains("the index fell"));
    assert!(then(read(4, 5, 7, &[])).contains("stands for both"));
}

#[test]
fn a_read_reflects_acknowledged_writes() {
    let of = |read| {
        let item = Item { added: Some(2), removing: Some(5), removed: Some(7), ..Item::default() };
        findings(Records { items: [("a".into(), item)].into(), reads: vec![read], ..Records::default() })
    };
    assert_eq!([read(1, 4, 1, &[]), read(3, 6, 1, &[]), read(6, 9, 1, &["a"])].map(of).concat(), "");
    assert!(of(read(3, 4, 1, &[])).contains("is missing"));
    assert!(of(read(8, 9, 1, &["a"])).contains("was removed"));
}
