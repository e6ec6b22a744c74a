//! Each mistake in the settings gets an error that says what to do.

use super::source::{Given, Source};
use super::{Settings, Values, table};

const GOOD: &[(&str, &str)] = &[
    ("cell", "west"),
    ("replica", "1"),
    ("data", "/tmp/x"),
    ("bootstrap", "true"),
    ("members", "1=a:7502/a:7501,2=b:7502/b:7501,3=c:7502/c:7501"),
];

fn settings_with(changes: &[(&str, &str)]) -> Result<Settings, String> {
    let mut values = Values::default();
    for list in [GOOD, changes] {
        let given = list.iter().map(|(key, value)| Given {
            setting: table::find(key).expect("a row"),
            value: (*value).into(),
            source: Source::Flag,
        });
        values.override_with(given.collect()).map_err(|error| error.to_string())?;
    }
    Settings::from_values(values).map_err(|error| error.to_string())
}

#[test]
fn good_settings_pass_without_a_warning() {
    let settings = settings_with(&[]).expect("they are good");
    assert_eq!(settings.warnings, Vec::<String>::new());
    settings_with(&[("clients.advertise", "a:7501"), ("peers.advertise", "a:7502")])
        .expect("they are those in the list");
}

/// Clients get the certificate of the replica, unless they have one of their own.
#[test]
fn one_certificate_is_enough_for_all_ports() {
    let all = [("tls.cert", "/a.pem"), ("tls.ca", "/ca.pem")];
    let options = settings_with(&all).expect("they are good").options;
    assert!(options.clients_tls.is_some() && options.clients_tls == options.peers_tls);
    let clients = [("clients.tls_cert", "/b.pem"), ("clients.tls_key", "/b.key")];
    let options = settings_with(&clients).expect("they are good").options;
    assert!(options.peers_tls.is_none());
    let tls = options.clients_tls.expect("it is set");
    assert_eq!((tls.certificate.key.to_str(), tls.authorities), (Some("/b.key"), None));
}

#[test]
fn each_mistake_is_named_with_the_way_out() {
    let mistakes: &[(&[(&str, &str)], &str)] = &[
        (&[("replica", "4")], "but not this replica, 4: add it"),
        (&[("leader_priority", "256")], "is not an integer from 0 to 255"),
        (&[("memory_limit", "4096")], "it must be at least 256MiB"),
        (&[("replica", "0")], "is not a positive integer"),
        (&[("members", "1=a:2/a:1,1=b:2/b:1")], "lists replica 1 twice: give each replica its own ID"),
        (&[("members", "1=a:2/a:1,2=b:2/a:1")], "a:1 twice"),
        (&[("members", "1=0.0.0.0:2/a:1")], "0.0.0.0:2 is not an address that others can connect to"),
        (&[("members", "")], "list every replica, including this one"),
        (
            &[("clients.advertise", "z:7501")],
            "differs from the address of this replica in `members`, a:7501: use the same",
        ),
        (&[("clients.advertise", "0.0.0.0:7501")], "is not an address that others can connect to"),
        (&[("clients.listen", "127.0.0.1:7502")], "use a different peer port"),
        (&[("tls.cert", "/a.pem")], "`tls.ca` is missing"),
        (&[("tls.key", "/a.key")], "it has no effect without `tls.cert`"),
        (&[("tls.ca", "/ca.pem")], "it has no effect without `tls.cert`"),
        (&[("clients.tls_ca", "/ca.pem")], "it has no effect without `clients.tls_cert`"),
        (&[("election_min", "50ms")], "must be at least twice `heartbeat`"),
        (&[("election_max", "100ms")], "must be longer than `election_min`"),
        (&[("heartbeat", "1ms")], "at least 5ms"),
        (&[("stop_timeout", "0s")], "such as 10s"),
        (&[("log.segment_bytes", "4KiB")], "from 1MiB to 1GiB"),
        (&[("log.segment_bytes", "1048577")], "a multiple of 4KiB"),
        (&[("snapshot.log_bytes", "1")], "at least 1MiB"),
        (&[("cell", "West!")], "is not a valid name"),
        (&[("cell", "local")], "is not a valid name"),
        (&[("log_format", "xml")], "is not one of text, json"),
        (&[("data", "")], "it is empty"),
        (&[("join", "0.0.0.0:7502")], "is not an address to connect to"),
        (&[("join", " , ")], "at least one replica"),
        (&[("join", "a:7502")], "either starts a new cell or joins an existing one"),
    ];
    for (changes, expected) in mistakes {
        match settings_with(changes) {
            Ok(_) => panic!("{changes:?} was taken"),
            Err(error) => assert!(error.contains(expected), "{changes:?}: {error}"),
        }
    }
}

#[test]
fn an_even_number_of_members_is_warned_of() {
    let settings = settings_with(&[("members", "1=a:2/a:1,2=b:2/b:1")]).expect("it is allowed");
    assert!(
        settings.warnings[0].contains("2 members survive no more failures than 1"),
        "{:?}",
        settings.warnings
    );
}
