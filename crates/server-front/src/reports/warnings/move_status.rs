//! How a live move from etcd is doing. Every replica can tell, because the leader records it in the state.

use bramah_machine::State;
use bramah_machine::internal::moving::{MoveCause, Phase};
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
    let [why, trouble, difference] = [&link.why, &link.trouble, &link.difference]
        .map(|cause| cause.as_ref().map(MoveCause::to_string).unwrap_or_default());
    let problem = match link.phase {
        Phase::Alone if link.trouble.is_some() => trouble,
        Phase::Alone => format!("etcd is no standby any more, because {why}: the way back is a snapshot"),
        Phase::Restored => "the cell was restored during a move from etcd, and its keyspace is closed: run `bramah etcd finish`, with --discard if etcd is in charge".to_owned(),
        Phase::Unfenced => "the fence of etcd was lifted, so the keyspace is closed: if etcd has the data to keep, run `bramah etcd finish --discard`; otherwise stop etcd, and restore a backup of the cell".to_owned(),
        Phase::Returning => "all replicas have restarted, so calls of the keyspace wait for at most 10 s, to see whether the standby etcd was put in charge meanwhile".to_owned(),
        Phase::Copying | Phase::Discarded => String::new(),
        _ if link.phase.is_at_etcd() && link.trouble.is_some() && link.is_stale() => {
            format!("{trouble}. If etcd or its data is lost for good, see docs/troubleshooting.md before you discard the copy")
        }
        _ if link.trouble.is_some() => trouble,
        _ => difference,
    };
    let ahead = state.keyspace().store().revision() - link.reached;
    let behind = if link.phase.is_at_etcd() { -ahead } else { ahead };
    Some(EtcdMove {
        state: name.to_owned(),
        addresses: link.addresses.clone(),
        lag: if link.phase.is_closed() { 0 } else { behind.max(0).unsigned_abs() },
        compared_revision: link.compared.unsigned_abs(),
        differs: link.difference.is_some(),
        problem,
        given_up: if matches!(link.phase, Phase::Alone | Phase::Returning) { String::new() } else { why },
    })
}

/// Why the keyspace is a copy that will never follow etcd again.
pub fn dead_copy(state: &State) -> Option<String> {
    let difference = state.etcd_link().filter(|link| link.phase.is_at_etcd())?.difference.as_ref()?;
    Some(format!("the copy of etcd is unusable: {difference}"))
}

/// The alarms of an etcd that is in charge.
pub fn alarms(state: &State) -> &[bramah_machine::keyspace::Alarm] {
    match state.etcd_link().and_then(|link| link.trouble.as_ref()) {
        Some(MoveCause::Alarms(alarms)) => alarms,
        _ => &[],
    }
}
