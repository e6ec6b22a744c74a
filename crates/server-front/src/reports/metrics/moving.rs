//! The metrics of a live move from etcd.

use bramah_machine::State;
use bramah_metrics::MetricsText;

use super::text::Metrics;
use crate::reports::warnings::move_status;
use crate::reports::warnings::move_status::STATES;

pub(super) fn write(text: &mut MetricsText, state: &State) {
    let status = move_status::of(state).unwrap_or_default();
    let mut states = text.gauge("etcd_move_state", "1 for the state that a move from etcd is in");
    for name in STATES {
        states.sample(&[("state", name)], u64::from(status.state == name));
    }
    text.gauge("etcd_move_lag_revisions", "Revisions by which the copy of etcd, or the standby, is behind")
        .set(status.lag);
    text.gauge("etcd_move_compared_revision", "Last revision at which etcd and the cell were found equal")
        .set(status.compared_revision);
    text.gauge("etcd_move_differs", "1 if etcd and the cell have differed").set(u64::from(status.differs));
}
