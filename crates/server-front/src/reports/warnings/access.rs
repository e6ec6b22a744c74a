//! Warns of stores that anonymous callers may write, and of ACLs that are probably a mistake (guarantee A-11).

use std::sync::Arc;
use std::time::Duration;

use bramah_cell::Cell;
use bramah_machine::State;
use bramah_machine::internal::GROUPS_VERSION;
use bramah_machine::internal::access::{
    ADMINS, MAX_INCLUDE_DEPTH, MAX_INCLUDED, Store, are_nodes_shared, is_open_to_anonymous, is_shut, members,
    overlong_acls, uses_groups,
};
use bramah_wire::diagnosis::ANONYMOUS;
use bramah_wire::v1::Warning;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::about;

/// The topic of the warnings about ACLs. The status has them as notices.
pub(crate) const TOPIC: &str = "access";

/// A survey may go through all nodes. The next one begins after this time for each of them, which keeps its cost low
/// however large the tree is, and however often somebody asks.
const PAUSE_PER_NODE: Duration = Duration::from_micros(20);
/// A status waits this long for a survey, and otherwise has the previous result.
const SURVEY_LIMIT: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub struct AccessSurvey {
    admits_strangers: bool,
    due: Mutex<Instant>,
    found: Mutex<Vec<Warning>>,
}

impl AccessSurvey {
    pub fn new(admits_strangers: bool) -> Arc<Self> {
        Arc::new(Self { admits_strangers, due: Mutex::new(Instant::now()), found: Mutex::default() })
    }

    pub(super) async fn warnings(self: &Arc<Self>, cell: &Cell) -> Vec<Warning> {
        // Without ACLs, the root decides.
        if let Some(found) = cell.read(|state| (!state.uses_acls()).then(|| self.survey(state))) {
            return found;
        }
        if self.take_turn(cell.read(State::node_count)) {
            let this = Arc::clone(self);
            let state = cell.view();
            let surveying = tokio::task::spawn_blocking(move || {
                let found = this.survey(&state);
                *this.found.lock() = found;
            });
            let _ = timeout(SURVEY_LIMIT, surveying).await;
        }
        self.found.lock().clone()
    }

    fn take_turn(&self, nodes: usize) -> bool {
        let mut due = self.due.lock();
        let is_due = *due <= Instant::now();
        if is_due {
            *due = Instant::now() + PAUSE_PER_NODE * u32::try_from(nodes).unwrap_or(u32::MAX);
        }
        is_due
    }

    fn survey(&self, state: &State) -> Vec<Warning> {
        // A cell without ACLs that refuses strangers is open to all its principals on purpose.
        let is_mistake = self.admits_strangers || state.uses_acls();
        let open = Store::ALL.into_iter().filter(|store| is_mistake && is_open_to_anonymous(state, *store));
        let open = Vec::from_iter(open.map(name));
        let (topic, who) =
            if self.admits_strangers { (ANONYMOUS, "anonymous callers") } else { (TOPIC, "every principal") };
        let open = (!open.is_empty()).then(|| {
            format!("{who} may write in {}: `bramah acl audit` shows where, and `bramah acl init --close` closes it", open.join(", in "))
        });
        let shut = Store::ALL.into_iter().filter(|store| is_shut(state, *store)).map(|store| {
            let remedy = match store {
                Store::Etcd => "list their principals in /acl/etcd, or * for everybody",
                Store::Tree | Store::Consul => "create the directory /consul, whose ACLs they get",
            };
            format!("all clients are shut out of {}, because the cell has ACLs: {remedy}", name(store))
        });
        let shared = are_nodes_shared(state).then(|| {
            "applications may change Consul's nodes, and so redirect each other's services: upgrade all replicas and agents, list the agents in /acl/agents, \
             and run `bramah mkdir --parents DIRECTORY` and `bramah acl set --recursive DIRECTORY --write agents --change-acl admins` \
             for both /services/.nodes and /services/.agents"
                .to_owned()
        });
        about(topic, open).chain(about(TOPIC, shut.chain(shared).chain(about_groups(state)))).collect()
    }
}

fn about_groups(state: &State) -> Option<String> {
    if uses_groups(state) {
        // Everybody may read the status, so it names no file.
        return overlong_acls(state).next().map(|_| {
            format!(
                "an ACL includes more than {MAX_INCLUDED} files, or more than {MAX_INCLUDE_DEPTH} levels, and the rest does not \
                 count: `bramah acl ls` shows the groups"
            )
        });
    }
    let is_convertible =
        state.version() >= GROUPS_VERSION && state.uses_acls() && !members(state, ADMINS).is_empty();
    is_convertible.then(|| {
        "grants have copies of the administrators' names, and do not follow /acl/admins: `bramah acl convert` shows what it \
         would change about that"
            .to_owned()
    })
}

fn name(store: Store) -> &'static str {
    match store {
        Store::Tree => "the tree",
        Store::Etcd => "etcd's keys",
        Store::Consul => "Consul's keys",
    }
}
