//! How a live move from etcd is doing. Every replica can tell, because the leader records it in the state.

use bramah_machine::State;
use bramah_machine::internal::moving::Phase;
use bramah_wire::v1::EtcdMove;

/// The topic of warnings about the move.
pub const TOPIC: &str = "move";

/// The states that users see.
pub(crate) const STATES: [&str; 10] = [
    "copying",
    "following",
    "switching",
    "leading",
    "switching_back",
    "standby_ended",
    "restored",
    "discarded",
    "unfenced",
    "returning",
];

pub fn of(state: &State) -> Option<EtcdMove> {
    let link = state.etcd_link()?;
    let [
        copying,
        following,
        switching,
        leading,
        switching_back,
        standby_ended,
        restored,
        discarded,
        unfenced,
        returning,
    ] = STATES;
    let name = match link.phase {
        Phase::Copying => copying,
        Phase::Following => following,
        Phase::Preparing | Phase::Switching => switching,
        Phase::Leading => leading,
        Phase::Draining | Phase::Opening => switching_back,
        Phase::Alone => standby_ended,
        Phase::Restored => restored,
        Phase::Discarded => discarded,
        Phase::Unfenced => unfenced,
        Phase::Returning => returning,
    };
    let problem = match link.phase {
        Phase::Alone if !link.trouble.is_empty() => link.trouble.clone(),
        Phase::Alone => format!("etcd is no standby any more, because {}: the way back is a snapshot", link.why),
        Phase::Restored => "the cell was restored during a move from etcd, and its keyspace is closed: run `bramah etcd finish`, with --discard if etcd is in charge".to_owned(),
        Phase::Unfenced => "the fence of etcd was lifted, so the keyspace is closed: if etcd has the data to keep, run `bramah etcd finish --discard`; otherwise stop etcd, and restore a backup of the cell".to_owned(),
        Phase::Returning => "all replicas have restarted, so calls of the keyspace wait for at most 10 s, to see whether the standby etcd was put in charge meanwhile".to_owned(),
        Phase::Copying | Phase::Discarded => String::new(),
        _ if link.phase.is_at_etcd() && !link.trouble.is_empty() => {
            format!("{}. If etcd or its data is lost for good, see docs/etcd-moving.md before you discard the copy", link.trouble)
        }
        _ if link.trouble.is_empty() => link.difference.clone(),
        _ => link.trouble.clone(),
    };
    let ahead = state.keyspace().store().revision() - link.reached;
    let behind = if link.phase.is_at_etcd() { -ahead } else { ahead };
    Some(EtcdMove {
        state: name.to_owned(),
        addresses: link.addresses.clone(),
        lag: if link.phase.is_closed() { 0 } else { behind.max(0).unsigned_abs() },
        compared_revision: link.compared.unsigned_abs(),
        differs: !link.difference.is_empty(),
        problem,
        given_up: if matches!(link.phase, Phase::Alone | Phase::Returning) {
            String::new()
        } else {
            link.why.clone()
        },
    })
}
