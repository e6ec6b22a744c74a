//! Tests with the certificates that a released proxy has stored for the table `edge`, while it ordered from Pebble. The
//! folder `cell` has the files of `/certificates/edge`, and `state` is the proxy's state folder.

use std::path::Path;

use bramah_balance::key_of;
use bramah_routes::internal::{Record, certificates_of, file_of_further, file_of_given, is_record};
use instant_acme::AccountCredentials;
use rcgen::KeyPair;

use super::steps::{file_of_account, file_of_lock};
use crate::store::{Store, StoreKey};

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released/78e84bae");
/// The contents of the key file.
const SECRET: &[u8] = b"This key seals only the certificates of a test.";
/// The directory of the authority, which these tests never call.
const AUTHORITY: &str = "https://127.0.0.1:9610/dir";
/// When the files were copied. The certificates were valid then.
const THEN: u64 = 1_798_915_630;

fn read(name: &str) -> String {
    std::fs::read_to_string(format!("{FOLDER}/cell/{name}")).unwrap()
}

fn record(name: &str) -> Record {
    Record::decode(read(name).as_bytes()).unwrap()
}

/// The decoder ignores a field that it does not know, so only encoding a record again shows that nothing was lost.
#[test]
fn records_are_read_completely() {
    assert_eq!(certificates_of("edge"), "/certificates/edge");
    let given = file_of_given("given.example");
    for (name, state) in [
        ("issued.example", "valid"),
        (given.as_str(), "valid"),
        ("ordering.example", "ordering"),
        ("failing.example", "failing"),
    ] {
        assert!(is_record(name));
        assert_eq!(record(name).summary(name, THEN).unwrap().state, state);
        assert_eq!(String::from_utf8(record(name).encode()).unwrap(), read(name));
    }
}

/// Release 68e6f148 added the authority of a failure, and names that tell authorities apart.
#[test]
fn a_failure_keeps_its_authority() {
    let stored = include_bytes!("../../tests/released/68e6f148/cell/failing.example");
    let record = Record::decode(stored).unwrap();
    assert_eq!(record.authority(), Some(AUTHORITY));
    assert_eq!(record.encode(), stored);
    assert_eq!(file_of_lock(AUTHORITY), ".lock-5fa1c5d8cb5b0b09");
    assert_eq!(file_of_further("a.example", key_of(AUTHORITY.as_bytes())), ".a.example@5fa1c5d8cb5b0b09");
}

#[test]
fn certificates_are_presented_from_the_cell_and_from_the_state_folder() {
    let store = Store::open("edge", AUTHORITY, StoreKey::new(SECRET), Some(&Path::new(FOLDER).join("state")));
    for (host, file, is_ordered) in
        [("issued.example", "issued.example", true), ("given.example", "given.example@given", false)]
    {
        let from_cell = store.key.present(&record(file).certificate.unwrap(), is_ordered).unwrap();
        assert_eq!(from_cell.facts.names, [host]);
        let saved = store.certificates.choose(host, THEN).unwrap();
        assert_eq!((saved.facts.not_after, saved.is_ordered), (from_cell.facts.not_after, is_ordered));
    }
}

#[test]
fn the_account_and_the_key_of_an_order_open() {
    let key = StoreKey::new(SECRET);
    let file = file_of_account(AUTHORITY);
    assert!(!is_record(&file));
    let account: AccountCredentials = serde_json::from_slice(&key.open(&read(&file)).unwrap()).unwrap();
    assert_eq!(serde_json::to_value(account).unwrap()["directory"], AUTHORITY);

    let order = record("ordering.example").order.unwrap();
    let pair = KeyPair::try_from(key.open(&order.key).unwrap()).unwrap();
    assert!(pair.is_compatible(&rcgen::PKCS_ECDSA_P256_SHA256));
}
