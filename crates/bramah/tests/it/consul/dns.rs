//! The zone `consul` at a replica and through an agent.

use std::net::UdpSocket;

use rustix::process::Signal;
use serde_json::json;

use super::{Api, ConsulCell};
use crate::support::{PATIENCE, look_until};

pub(crate) const A: u8 = 1;
const SRV: u8 = 33;
/// An OPT record that allows 8,192 bytes, as HAProxy sends it.
const OPT: &[u8] = b"\0\0\x29\x20\0\0\0\0\0\0\0";

/// Returns the number of answers, and the last four bytes of the records, which are an address.
pub(crate) fn resolve(server: &str, service: &str, kind: u8) -> (u8, [u8; 4]) {
    let (socket, mut answer) = (UdpSocket::bind("127.0.0.1:0").unwrap(), [0; 8_192]);
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    let name = [&[service.len() as u8], service.as_bytes(), b"\x07service\x06consul\0"].concat();
    socket
        .send_to(&[b"id\x01\0\0\x01\0\0\0\0\0\x01", &name[..], &[0, kind, 0, 1], OPT].concat(), server)
        .unwrap();
    let length = socket.recv(&mut answer).unwrap();
    (answer[7], *answer[..length - OPT.len()].last_chunk().unwrap())
}

#[track_caller]
pub(crate) fn until_resolved(server: &str, service: &str, kind: u8, expected: (u8, [u8; 4])) {
    assert_eq!(look_until(|| resolve(server, service, kind), |found| *found == expected), expected);
}

#[test]
fn a_large_service_fits_into_one_datagram_and_the_api_has_a_name() {
    let (servers, api) = ([Api::free().address, Api::free().address], Api::free());
    let cell = ConsulCell::start(1, &["--dns-listen", &servers[0]]);
    let _agent = cell.agent(&api, &["--dns-listen", &servers[1], "--lease", "60s"]);
    for port in 1..=60 {
        api.put("agent/service/register", json!({ "Name": "web", "ID": port.to_string(), "Port": port }))
            .ok();
    }
    for server in &servers {
        until_resolved(server, "web", SRV, (60, [127, 0, 0, 9]));
        until_resolved(server, "consul", A, (1, [127, 0, 0, 1]));
    }
    api.put("agent/service/register", json!({ "Name": "consul" })).ok();
    until_resolved(&servers[0], "consul", A, (1, [127, 0, 0, 9]));
}

#[test]
fn an_agent_answers_the_first_query_after_its_replica_falls_silent() {
    let (cell, api, server) = (ConsulCell::start(3, &[]), Api::free(), Api::free().address);
    let _agent = cell.agent(&api, &["--dns-listen", &server, "--lease", "60s"]);
    let answers_without = |replica: &crate::support::Replica| {
        replica.signal(Signal::STOP);
        assert!(look_until(|| replica.stands_still(), |is_still| *is_still));
        let (answers, _) = resolve(&server, "consul", A);
        replica.signal(Signal::CONT);
        answers == 1
    };
    // After a stall of the machine, the agent gives up rightly, and the round is repeated.
    assert!(look_until(|| cell.cell.replicas.iter().all(answers_without), |has_answered| *has_answered));
}
