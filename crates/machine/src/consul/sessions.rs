//! Consul's sessions. Bramah's own do not fit, because their lease is at most a minute.

use std::fmt;
use std::sync::Arc;

use imbl::ordmap::DiffItem;
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::names::principal::Principal;

pub const MAX_SESSIONS: usize = 100_000;
/// About how much memory a session takes besides its texts.
const SESSION_BYTES: usize = 384;

/// The id of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Uuid(pub [u8; 16]);

impl Uuid {
    pub fn parse(text: &str) -> Option<Uuid> {
        let id = Uuid(u128::from_str_radix(&text.replace('-', ""), 16).ok()?.to_be_bytes());
        id.to_string().eq_ignore_ascii_case(text).then_some(id)
    }
}

impl fmt::Display for Uuid {
    fn fmt(&self, text: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hex = format!("{:032x}", u128::from_be_bytes(self.0));
        write!(text, "{}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
    }
}

/// What the creator of a session asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    pub name: String,
    pub node: String,
    /// The leader ends the session when one of these checks is critical or gone.
    pub node_checks: Vec<String>,
    pub service_checks: Vec<String>,
    /// Whether its end deletes the keys that it holds, instead of releasing them.
    pub deletes: bool,
    pub lock_delay_ns: u64,
    /// The TTL as it was written.
    pub ttl: String,
    /// For how long it lives without a renewal.
    pub lifetime_ms: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    pub terms: Arc<Terms>,
    pub principal: Principal,
    pub created: u64,
    /// In cell time.
    pub ends_ms: Option<u64>,
}

impl Terms {
    pub fn checks(&self) -> impl Iterator<Item = &String> {
        self.node_checks.iter().chain(&self.service_checks)
    }

    pub(crate) fn bytes(&self) -> u64 {
        let texts = self.checks().chain([&self.name, &self.node, &self.ttl]);
        (SESSION_BYTES + texts.map(|text| 24 + text.len()).sum::<usize>()) as u64
    }
}

#[derive(Clone, Debug, Default)]
pub struct Sessions {
    pub(crate) by_id: OrdMap<Uuid, Session>,
    by_end: OrdSet<(u64, Uuid)>,
    /// The revision at which one last began or ended.
    pub changed: u64,
    pub(super) bytes: u64,
}

impl Sessions {
    pub fn get(&self, id: Uuid) -> Option<&Session> {
        self.by_id.get(&id)
    }

    pub fn iter(&self) -> impl Iterator<Item = (Uuid, &Session)> {
        self.by_id.iter().map(|(id, session)| (*id, session))
    }

    /// The sessions that an older table lacks, and those that only it has, each with whether it is new.
    pub fn changes_since<'a>(
        &'a self,
        older: &'a Sessions,
    ) -> impl Iterator<Item = (Uuid, &'a Session, bool)> {
        older.by_id.diff(&self.by_id).filter_map(|change| match change {
            DiffItem::Add(id, session) => Some((*id, session, true)),
            DiffItem::Remove(id, session) => Some((*id, session, false)),
            DiffItem::Update { .. } => None,
        })
    }

    pub fn count(&self) -> usize {
        self.by_id.len()
    }

    /// The cell time at which the next one runs out.
    pub fn next_end(&self) -> Option<u64> {
        self.by_end.get_min().map(|(ends_ms, _)| *ends_ms)
    }

    /// As many of those that have run out as one call ends.
    pub(crate) fn overdue(&self, now_ms: u64) -> Vec<Uuid> {
        self.by_end
            .iter()
            .take(1_000)
            .take_while(|(ends_ms, _)| *ends_ms < now_ms)
            .map(|(_, id)| *id)
            .collect()
    }

    /// Gives a session its whole lifetime from now on.
    pub(crate) fn renew(&mut self, id: Uuid, mut session: Session, now_ms: u64) -> Session {
        session.ends_ms = session.terms.lifetime_ms.map(|lifetime_ms| now_ms.saturating_add(lifetime_ms));
        self.insert(id, session.clone());
        session
    }

    pub(crate) fn insert(&mut self, id: Uuid, session: Session) {
        self.remove(id);
        self.bytes += session.terms.bytes();
        self.by_end.extend(session.ends_ms.map(|ends_ms| (ends_ms, id)));
        self.by_id.insert(id, session);
    }

    pub(super) fn remove(&mut self, id: Uuid) -> Option<Session> {
        let session = self.by_id.remove(&id)?;
        self.bytes -= session.terms.bytes();
        if let Some(ends_ms) = session.ends_ms {
            self.by_end.remove(&(ends_ms, id));
        }
        Some(session)
    }
}
