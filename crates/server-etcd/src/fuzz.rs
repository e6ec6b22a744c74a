//! Takes arbitrary bytes as requests, in gRPC and in JSON, as far as the state machine: never a panic.

use bramah_etcd::framing::{Deframer, decode};
use bramah_etcd::{Method, json};
use bramah_fuzz::{fuzz, within_bytes};
use bramah_machine::keyspace::{Call, Effects, Operation, Origin};
use bramah_machine::{Batch, Command, Identity, NEWEST_VERSION, RaiseVersion, Request, State};
use bytes::Bytes;

use crate::messages::translate;

#[test]
fn etcd_requests() {
    // The descriptions of the messages are loaded once.
    drop(json::requests(Method::Txn, b"{}"));
    fuzz!("etcd_requests", |bytes| {
        let transactions = within_bytes((64 << 10) + 256 * bytes.len(), || {
            let mut deframer = Deframer::new(1 << 20);
            deframer.push(Bytes::copy_from_slice(bytes));
            let framed = std::iter::from_fn(|| deframer.pop().ok().flatten());
            let requests = framed.chain(json::requests(Method::Txn, bytes).unwrap_or_default());
            requests.filter_map(|request| translate::txn(decode(request).ok()?, 128).ok()).collect::<Vec<_>>()
        });
        let calls = transactions.iter().chain(&transactions).zip(1..).map(|(txn, number)| {
            let origin = Origin { sender: 1, number, settled: 0 };
            Command::Keyspace(Box::new(Call { origin, token: None, operation: Operation::Txn(txn.clone()) }))
        });
        let commands = [Command::RaiseVersion(RaiseVersion { to: NEWEST_VERSION })].into_iter().chain(calls);
        let requests = commands.map(|command| Request { identity: Identity::Anonymous, command }).collect();
        let mut effects = Effects { sender: Some(1), ..Effects::default() };
        State::new().apply_with_effects(Batch { time_ms: 1, requests }, 1, &mut Vec::new(), &mut effects);
        assert_eq!(effects.replies.len(), 2 * transactions.len());
        for applied in effects.replies.into_iter().filter_map(|(_, reply)| reply.ok()) {
            assert!(translate::response(applied, Default::default(), None).is_ok());
        }
    });
}
