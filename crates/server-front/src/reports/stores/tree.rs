//! The tree, without what other cells hold of it.

use bramah_machine::internal::access::{Store, entitlements};
use bramah_machine::internal::{descendants, quotas};
use bramah_machine::{Kind, Path, Permissions, Place, Principal, Right, SessionId, State};

use super::inventory::{Entry, Inventory, Result, Rows};
use super::rows::{LockSummary, Part, SessionSummary};
use crate::translate::{invalid, refused};

pub(super) struct Tree<'a> {
    pub(super) state: &'a State,
    pub(super) principal: &'a Principal,
}

impl Tree<'_> {
    fn permissions(&self) -> Permissions<'_> {
        self.state.permissions(self.principal)
    }

    fn directory(&self, prefix: &[u8]) -> Result<Path> {
        match self.text(prefix).trim_end_matches('/') {
            "" => Ok(Path::root()),
            text => Path::parse(text).map_err(|error| invalid(&error.to_string())),
        }
    }
}

impl Inventory for Tree<'_> {
    fn prefix(&self, text: &str) -> Vec<u8> {
        format!("{}/", text.trim_end_matches('/')).into_bytes()
    }

    fn text(&self, name: &[u8]) -> String {
        String::from_utf8_lossy(name).into_owned()
    }

    fn list(&self, prefix: &[u8], visit: &mut dyn FnMut(Entry<'_>)) -> Result<()> {
        let directory = self.permissions().read(&self.directory(prefix)?).map_err(|it| refused(&it))?;
        let owned = self.state.check_owned(directory.path(), bramah_machine::Extent::Node);
        owned.and_then(|()| directory.directory(None, 0)).map_err(|it| refused(&it))?;
        for (path, node) in descendants(directory) {
            let name = path.as_str().as_bytes().into();
            let entry = Entry { name, bytes: 0, value: None, flags: 0, is_bound: node.ephemeral.is_some() };
            visit(match &node.kind {
                Kind::Directory { .. } => Entry { name: self.prefix(path.as_str()).into(), ..entry },
                Kind::File(file) => {
                    Entry { bytes: file.contents().len() as u64, value: Some(file.contents()), ..entry }
                }
                Kind::Counter(value) => Entry { bytes: size_of_val(value) as u64, ..entry },
            });
        }
        Ok(())
    }

    fn is_partial(&self) -> bool {
        self.state.uses_acls()
            && entitlements(self.state, self.principal, Store::Tree)
                .any(|it| !it.rights.contains(&Right::Read))
    }

    fn quotas(&self) -> Vec<Part> {
        let readable = quotas(self.state, Store::Tree).filter_map(|(name, ..)| {
            let path = self.directory(name).ok()?;
            let (quota, used) = self.permissions().read(&path).ok()?.quota().ok()?;
            Some(Part::new(self.text(&self.prefix(path.as_str())), quota, used))
        });
        readable.collect()
    }

    fn may_administer(&self, prefix: &[u8]) -> bool {
        let node = self.directory(prefix).ok().and_then(|path| self.state.node(&path));
        node.is_some_and(|node| self.permissions().may(&node.acl, Right::ChangeAcl))
    }

    fn locks(&self) -> Vec<LockSummary> {
        let root = Path::root();
        let permissions = self.permissions();
        let now_ms = self.state.time_ms();
        let locks = permissions.locks_below(&root, None).map(|lock| {
            let holder = lock.holders().next();
            let session = holder.and_then(|(id, ..)| self.state.session(id));
            LockSummary {
                name: lock.path.as_str().to_owned(),
                session: holder.map(|(id, ..)| id.0.to_string()),
                holder: session.map(|it| it.client.to_string()),
                principal: session.map(|it| it.principal.name().to_owned()),
                held_for_ms: holder.map(|(.., since_ms)| now_ms.saturating_sub(since_ms)),
                waiters: Some(lock.waiters().count() as u64),
                delay_left_ms: lock.free_at_ms.checked_sub(now_ms),
            }
        });
        locks.collect()
    }

    fn sessions(&self, first: Option<&str>) -> Result<Rows<'_, SessionSummary>> {
        let first: u64 =
            first.map_or(Ok(0), str::parse).map_err(|_| invalid("the id of a session is a number"))?;
        Ok(Box::new(self.state.sessions_after(SessionId(first.saturating_sub(1))).map(|(id, session)| {
            let permissions = self.permissions();
            let held =
                permissions.handles_of(id).filter(|handle| matches!(handle.place, Place::Holding { .. }));
            SessionSummary {
                id: id.0.to_string(),
                name: Some(session.client.to_string()),
                principal: Some(session.principal.name().to_owned()),
                lifetime_ms: Some(session.lease_ms.into()),
                open_for_ms: Some(self.state.time_ms().saturating_sub(session.opened_ms)),
                ..SessionSummary::holding(held, |handle| handle.path.as_str().to_owned())
            }
        })))
    }
}
