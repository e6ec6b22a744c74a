//! The zone `consul`, read by an independent implementation.

use std::sync::Arc;

use bramah_dns::direct::{Reply, Responder, Transport};
use bramah_dns::internal::{ConsulNames, ConsulZone, Endpoint, Host, consul_table};
use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};

/// Each instance has a host and a tag.
fn zone(instances: &[(&str, &str)]) -> ConsulZone {
    let endpoint = |(host, tag): &(&str, &str)| {
        let host = Host::parse(host).unwrap();
        Arc::new(Endpoint {
            target: host.name("dc1").unwrap(),
            host,
            port: 80,
            weight: 1,
            tags: vec![tag.to_string()],
            id: "".into(),
            is_passing: true,
            closed_by: Box::default(),
        })
    };
    let (mut names, zone) =
        (ConsulNames { datacenter: "dc1".into(), ..ConsulNames::default() }, ConsulZone::default());
    names.services.insert("web".into(), instances.iter().map(endpoint).collect());
    names.nodes.insert("a.example".into(), (Host::parse("db.example").unwrap(), Box::default()));
    zone.store(Some(Arc::new(names)));
    zone
}

fn ask(zone: &ConsulZone, name: &str, kind: RecordType, transport: Transport) -> Message {
    let (mut query, mut answer) = (Message::query(), vec![0; 65_535]);
    query.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
    let reply = Responder::new().respond(
        &consul_table(Arc::clone(zone)),
        &query.to_vec().unwrap(),
        transport,
        &mut answer,
    );
    let Reply::Send(length) = reply else { panic!("{reply:?}") };
    Message::from_vec(&answer[..length]).unwrap()
}

#[test]
fn all_forms_of_names_resolve() {
    let zone = zone(&[
        ("10.0.0.1", "a"),
        ("10.0.0.1", "b"),
        ("10.0.0.2", "v1.2"),
        ("::2", "a"),
        ("db.example", "a"),
    ]);
    for (name, kind, expected) in [
        ("WEB.service.consul.", RecordType::A, "10.0.0.1,10.0.0.2"),
        ("web.service.dc1.consul.", RecordType::AAAA, "::2"),
        ("v1.2.web.service.consul.", RecordType::A, "10.0.0.2"),
        ("b.web.service.consul.", RecordType::AAAA, ""),
        ("_web._b.consul.", RecordType::SRV, "1 1 80 0a000001.addr.dc1.consul."),
        ("0a000001.addr.dc1.consul.", RecordType::A, "10.0.0.1"),
        ("a.example.node.consul.", RecordType::A, "db.example."),
    ] {
        let answer = ask(&zone, name, kind, Transport::Udp);
        let mut found = Vec::from_iter(answer.answers.iter().map(|record| record.data.to_string()));
        found.sort();
        assert_eq!(
            (answer.metadata.response_code, &*found.join(",")),
            (ResponseCode::NoError, expected),
            "{name}"
        );
    }
    let code = |zone, name| ask(zone, name, RecordType::A, Transport::Udp).metadata.response_code;
    assert_eq!(
        ["c.web.service.consul.", "web.service.dc2.consul."].map(|name| code(&zone, name)),
        [ResponseCode::NXDomain; 2]
    );
    assert_eq!(code(&ConsulZone::default(), "web.service.consul."), ResponseCode::ServFail);
}

#[test]
fn a_long_answer_is_truncated_over_udp_and_has_all_targets_over_tcp() {
    let hosts = Vec::from_iter((0..100).map(|number| format!("10.0.0.{number}")));
    let zone = zone(&Vec::from_iter(hosts.iter().map(|host| (&**host, ""))));
    let [short, whole] = [Transport::Udp, Transport::Tcp]
        .map(|over| ask(&zone, "_web._tcp.service.consul.", RecordType::SRV, over));
    assert!(short.metadata.truncation && !short.answers.is_empty());
    assert_eq!((whole.answers.len(), whole.additionals.len()), (100, 100));
    assert!(
        whole
            .answers
            .iter()
            .zip(&whole.additionals)
            .all(|(srv, a)| srv.data.to_string().ends_with(&a.name.to_string()))
    );
}
