//! Translates the operations of callers: to a command or a read.

use std::cell::OnceCell;
use std::num::NonZeroU32;

use bramah_machine::internal::OpenOption;
use bramah_machine::{
    AclNames, Acquire, CancelAcquire, CellMap, CloseHandles, Command, Comparison, CreateDirectory, Creation,
    DeclareCache, Delete, DeleteTree, Extent, Guard, HandleId, Increment, MAP_PATH, MAX_HANDLES_PER_SESSION,
    MAX_TXN_PARTS, Mode, NodeKind, OnHandle, OpenNode, Path, Quota, Release, ResetCounter, Sequencer,
    SessionId, SetAcl, SetContents, SetQuota, SetSequencer, Txn, TxnOperation, Verb,
};
use bramah_wire::v1;
use bramah_wire::v1::counter_compares::Comparison as WireComparison;
use bramah_wire::v1::guard::Guard as WireGuard;
use bramah_wire::v1::on_handle::Verb as WireVerb;
use bramah_wire::v1::operation::Operation;
use bramah_wire::v1::read_on_handle::Verb as WireRead;
use bramah_wire::v1::txn_operation::Operation as Part;

use super::failures::invalid;
use super::names::{THROUGH_MOUNT, parse_name};

/// Default number of entries on a page.
const DEFAULT_PAGE: usize = 1_000;

/// Maximum number of entries on a page.
const MAX_PAGE: u32 = 10_000;

/// Default number of locks or sessions on a page.
const DEFAULT_LIST: usize = 100;

/// Maximum number of locks or sessions on a page.
const MAX_LIST: u32 = 1_000;

/// What a caller asks for: a change of the state, or a read.
pub enum Work {
    Write(Command, Extras),
    Read(Read),
}

/// The fields of the [`Conditions`](bramah_machine::Conditions) that follow from the operation.
pub struct Extras {
    pub mounted: Option<Path>,
    pub opening: Vec<OpenOption>,
}

/// The kinds of reads.
#[derive(Debug)]
pub enum Read {
    /// Of a node, by name.
    Node(Path, Extent, NodeRead),
    /// A read that a mount of another cell has led to this path.
    Mounted(Path, Box<Read>),
    /// The map of the cell, which has this name.
    Map(String),
    /// Of the node on which a handle is open.
    OnHandle(HandleId, NodeRead),
    /// The sequencer of the lock that this handle holds.
    SequencerOf(HandleId),
    /// A free permit of the semaphore on whose directory this handle is open.
    FreePermit(HandleId),
    /// Whether the sequencer is valid.
    Check(Sequencer),
    Locks {
        below: Path,
        extent: Extent,
        after: Option<Path>,
        limit: usize,
        /// Only those for which somebody waits.
        waited_for: bool,
    },
    Sessions {
        after: SessionId,
        limit: usize,
    },
    Quota(Path),
}

impl Read {
    /// Whether the read may visit much more of the state than it returns, or continues the listing of a large directory.
    pub fn is_long(&self) -> bool {
        match self {
            Read::Mounted(_, read) => read.is_long(),
            Read::Node(_, _, read) | Read::OnHandle(_, read) => {
                matches!(read, NodeRead::Directory { after, limit, .. } if !after.is_empty() && *limit >= DEFAULT_PAGE)
            }
            read => matches!(read, Read::Locks { .. } | Read::Sessions { .. } | Read::Quota(_)),
        }
    }
}

/// What to read of a node.
#[derive(Debug)]
pub enum NodeRead {
    Contents,
    Stat,
    Counter,
    /// `at_revision` is the revision of the page; 0: the newest.
    Directory {
        after: String,
        limit: usize,
        at_revision: u64,
    },
}

impl NodeRead {
    /// The metadata of a directory counts its children.
    pub(super) fn extent(&self) -> Extent {
        match self {
            NodeRead::Contents | NodeRead::Counter => Extent::Node,
            NodeRead::Stat | NodeRead::Directory { .. } => Extent::Children,
        }
    }
}

type Translated<T> = Result<T, v1::Failure>;

/// Translates an operation, or says what is wrong with it. `cell` is the name of this cell.
pub(crate) fn work(operation: Option<v1::Operation>, cell: &str) -> Translated<Work> {
    let operation = operation.and_then(|operation| operation.operation).ok_or_else(|| {
        invalid("this version does not know the requested operation; is the client newer than the cell?")
    })?;
    Names { cell, mounted: OnceCell::new() }.work(operation)
}

/// Translates with the name of this cell.
struct Names<'a> {
    cell: &'a str,
    /// The first path that came through a mount.
    mounted: OnceCell<Path>,
}

impl Names<'_> {
    fn parse(&self, text: &str) -> Translated<(Path, Option<Extent>)> {
        let (path, part) = parse_name(text, self.cell)?;
        if text.starts_with(THROUGH_MOUNT) {
            self.mounted.get_or_init(|| path.clone());
        }
        Ok((path, part))
    }

    fn path(&self, text: &str) -> Translated<Path> {
        self.parse(text).map(|(path, _)| path)
    }

    fn node(&self, text: &str, read: NodeRead) -> Translated<Read> {
        let (path, part) = self.parse(text)?;
        Ok(Read::Node(path, part.unwrap_or(read.extent()), read))
    }

    /// The state machine does not know the name of its cell, and takes it from the map.
    fn write_map(&self, o: v1::SetContents) -> Translated<Command> {
        match o.if_generation.filter(|_| o.contents.starts_with(format!("self {} ", self.cell).as_bytes())) {
            Some(generation) => Ok(CellMap::write(o.contents, generation)),
            None => Err(invalid("change the map of a cell with `bramah cell` and `bramah mount`")),
        }
    }

    fn work(&self, operation: Operation) -> Translated<Work> {
        let read = |read| match self.mounted.get() {
            Some(path) => Work::Read(Read::Mounted(path.clone(), Box::new(read))),
            None => Work::Read(read),
        };
        let with_options =
            |command, opening| Work::Write(command, Extras { mounted: self.mounted.get().cloned(), opening });
        let write = |command| with_options(command, Vec::new());
        Ok(match operation {
            Operation::GetContents(o) if o.path == MAP_PATH => read(Read::Map(self.cell.to_owned())),
            Operation::GetContents(o) => read(self.node(&o.path, NodeRead::Contents)?),
            Operation::GetStat(o) => read(self.node(&o.path, NodeRead::Stat)?),
            Operation::GetCounter(o) => read(self.node(&o.path, NodeRead::Counter)?),
            Operation::ReadDirectory(mut o) => read(self.node(&std::mem::take(&mut o.path), listing(o))?),
            Operation::ReadOnHandle(o) => read(read_on_handle(o)?),
            Operation::CheckSequencer(o) => read(Read::Check(self.sequencer(o.sequencer)?)),
            Operation::ListLocks(o) => read(self.locks(&o)?),
            Operation::ListSessions(o) => {
                read(Read::Sessions { after: SessionId(o.after), limit: list_limit(o.limit) })
            }
            Operation::GetQuota(o) => read(Read::Quota(self.path(&o.path)?)),
            Operation::SetContents(o) if o.path == MAP_PATH => write(self.write_map(o)?),
            Operation::SetContents(o) => write(Command::SetContents(self.set_contents(o)?)),
            Operation::CreateDirectory(o) => write(Command::CreateDirectory(self.create_directory(&o)?)),
            Operation::Delete(o) => write(Command::Delete(self.delete(&o)?)),
            Operation::DeleteTree(o) => write(Command::DeleteTree(self.delete_tree(&o)?)),
            Operation::Increment(o) => write(Command::Increment(self.increment(&o)?)),
            Operation::ResetCounter(o) => write(Command::ResetCounter(self.reset_counter(&o)?)),
            Operation::SetAcl(o) => write(Command::SetAcl(self.set_acl(o)?)),
            Operation::SetQuota(o) => {
                let quota = Quota { nodes: o.nodes, bytes: o.bytes };
                write(Command::SetQuota(SetQuota { path: self.path(&o.path)?, quota }))
            }
            Operation::DeclareCache(o) => {
                write(Command::DeclareCache(DeclareCache { path: self.path(&o.path)? }))
            }
            Operation::Txn(o) => write(Command::Txn(self.txn(o)?)),
            Operation::OpenNode(o) => {
                let options = open_options(&o);
                with_options(Command::OpenNode(self.open_node(o)?), options)
            }
            Operation::SetSequencer(o) => {
                let sequencer = o.sequencer.map(|sequencer| self.sequencer(Some(sequencer))).transpose()?;
                write(Command::SetSequencer(SetSequencer { handle: HandleId(o.handle), sequencer }))
            }
            Operation::CloseHandles(o) => write(Command::CloseHandles(close_handles(o)?)),
            Operation::Acquire(o) => write(Command::Acquire(Acquire {
                handle: HandleId(o.handle),
                shared: o.shared,
                wait: o.wait,
            })),
            Operation::CancelAcquire(o) => {
                write(Command::CancelAcquire(CancelAcquire { handle: HandleId(o.handle) }))
            }
            Operation::Release(o) => write(Command::Release(Release { handle: HandleId(o.handle) })),
            Operation::OnHandle(o) => {
                write(Command::OnHandle(OnHandle { handle: HandleId(o.handle), verb: verb(o.verb)? }))
            }
        })
    }

    fn locks(&self, list: &v1::ListLocks) -> Translated<Read> {
        let (below, part) = self.parse(if list.below.is_empty() { "/" } else { &list.below })?;
        let extent = part.unwrap_or(Extent::Children);
        let after = if list.after.is_empty() { None } else { Some(self.path(&list.after)?) };
        Ok(Read::Locks { below, extent, after, limit: list_limit(list.limit), waited_for: list.waited_for })
    }

    fn set_contents(&self, o: v1::SetContents) -> Translated<SetContents> {
        let v1::SetContents { path, contents, if_generation, parents } = o;
        Ok(SetContents { path: self.path(&path)?, contents, if_generation, parents })
    }

    fn create_directory(&self, o: &v1::CreateDirectory) -> Translated<CreateDirectory> {
        Ok(CreateDirectory { path: self.path(&o.path)?, parents: o.parents })
    }

    fn delete(&self, o: &v1::Delete) -> Translated<Delete> {
        Ok(Delete { path: self.path(&o.path)?, if_generation: o.if_generation })
    }

    fn delete_tree(&self, o: &v1::DeleteTree) -> Translated<DeleteTree> {
        Ok(DeleteTree { path: self.path(&o.path)? })
    }

    fn increment(&self, o: &v1::Increment) -> Translated<Increment> {
        let v1::Increment { delta, create, floor, ceiling, .. } = *o;
        Ok(Increment { path: self.path(&o.path)?, delta, create, floor, ceiling })
    }

    fn reset_counter(&self, o: &v1::ResetCounter) -> Translated<ResetCounter> {
        let v1::ResetCounter { value, expect, create, .. } = *o;
        Ok(ResetCounter { path: self.path(&o.path)?, value, expect, create })
    }

    fn set_acl(&self, o: v1::SetAcl) -> Translated<SetAcl> {
        let names = new_names(o.names)?;
        Ok(SetAcl { path: self.path(&o.path)?, names, if_generation: o.if_generation })
    }

    fn open_node(&self, o: v1::OpenNode) -> Translated<OpenNode> {
        let v1::Mode { read, write, change_acl } = o.mode.unwrap_or_default();
        Ok(OpenNode {
            path: self.path(&o.path)?,
            mode: Mode { read, write, change_acl },
            create: o.create.map(creation).transpose()?,
            lock_delay_ms: o.lock_delay_ms,
            within: (o.within != 0).then_some(HandleId(o.within)),
        })
    }

    fn sequencer(&self, sequencer: Option<v1::Sequencer>) -> Translated<Sequencer> {
        let sequencer = sequencer.ok_or_else(|| invalid("the sequencer is missing"))?;
        let v1::Sequencer { instance, generation, shared, .. } = sequencer;
        Ok(Sequencer { path: self.path(&sequencer.path)?, instance, generation, shared })
    }

    fn txn(&self, o: v1::Txn) -> Translated<Txn> {
        // This check comes before the translation, because a message may contain a hundred thousand parts.
        if [o.guards.len(), o.then.len(), o.otherwise.len()].iter().any(|parts| *parts > MAX_TXN_PARTS) {
            let why = format!(
                "a transaction can have at most {MAX_TXN_PARTS} guards, and as many operations in each list"
            );
            return Err(invalid(&why));
        }
        Ok(Txn {
            guards: o.guards.into_iter().map(|guard| self.guard(guard)).collect::<Translated<_>>()?,
            then: self.parts(o.then)?,
            otherwise: self.parts(o.otherwise)?,
        })
    }

    fn guard(&self, guard: v1::Guard) -> Translated<Guard> {
        let guard =
            guard.guard.ok_or_else(|| invalid("this version does not know a guard of the transaction"))?;
        Ok(match guard {
            WireGuard::Exists(path) => Guard::Exists(self.path(&path)?),
            WireGuard::Absent(path) => Guard::Absent(self.path(&path)?),
            WireGuard::Generation(is) => Guard::Generation(self.path(&is.path)?, is.generation),
            WireGuard::Held(sequencer) => Guard::Held(self.sequencer(Some(sequencer))?),
            WireGuard::Counter(counter) => {
                Guard::Counter(self.path(&counter.path)?, comparison(&counter)?, counter.value)
            }
        })
    }

    /// A failure says which part it concerns.
    fn parts(&self, parts: Vec<v1::TxnOperation>) -> Translated<Vec<TxnOperation>> {
        let numbered = |(number, part)| {
            self.part(part).map_err(|failure| v1::Failure { part: Some(number as u32), ..failure })
        };
        parts.into_iter().enumerate().map(numbered).collect()
    }

    fn part(&self, part: v1::TxnOperation) -> Translated<TxnOperation> {
        let part = part
            .operation
            .ok_or_else(|| invalid("this version does not know an operation of the transaction"))?;
        Ok(match part {
            Part::SetContents(o) => TxnOperation::SetContents(self.set_contents(o)?),
            Part::CreateDirectory(o) => TxnOperation::CreateDirectory(self.create_directory(&o)?),
            Part::Delete(o) => TxnOperation::Delete(self.delete(&o)?),
            Part::DeleteTree(o) => TxnOperation::DeleteTree(self.delete_tree(&o)?),
            Part::Increment(o) => TxnOperation::Increment(self.increment(&o)?),
            Part::ResetCounter(o) => TxnOperation::ResetCounter(self.reset_counter(&o)?),
            Part::SetAcl(o) => TxnOperation::SetAcl(self.set_acl(o)?),
        })
    }
}

fn open_options(o: &v1::OpenNode) -> Vec<OpenOption> {
    let options = [
        (o.try_acquire && o.within == 0).then_some(OpenOption::Acquire { shared: o.shared }),
        o.create.as_ref().filter(|create| create.ephemeral_parents).map(|_| OpenOption::EphemeralParents),
        NonZeroU32::new(o.permits).map(OpenOption::Permits),
        (!o.owner.is_empty()).then(|| OpenOption::Owner(o.owner.as_str().into())),
    ];
    options.into_iter().flatten().collect()
}

fn close_handles(o: v1::CloseHandles) -> Translated<CloseHandles> {
    if o.handles.len() as u64 > MAX_HANDLES_PER_SESSION {
        let why = format!("a session can close at most {MAX_HANDLES_PER_SESSION} handles at once");
        return Err(invalid(&why));
    }
    Ok(CloseHandles { handles: o.handles.into_iter().map(HandleId).collect() })
}

fn verb(verb: Option<WireVerb>) -> Translated<Verb> {
    let verb =
        verb.ok_or_else(|| invalid("the handle operation is missing, or this version does not know it"))?;
    Ok(match verb {
        WireVerb::SetContents(o) => {
            no_path(&o.path, o.parents)?;
            Verb::SetContents { contents: o.contents, if_generation: o.if_generation }
        }
        WireVerb::Increment(o) => {
            no_path(&o.path, o.create)?;
            Verb::Increment { delta: o.delta, floor: o.floor, ceiling: o.ceiling }
        }
        WireVerb::ResetCounter(o) => {
            no_path(&o.path, o.create)?;
            Verb::ResetCounter { value: o.value, expect: o.expect }
        }
        WireVerb::SetAcl(o) => {
            no_path(&o.path, false)?;
            Verb::SetAcl { names: new_names(o.names)?, if_generation: o.if_generation }
        }
        WireVerb::Delete(o) => {
            no_path(&o.path, false)?;
            Verb::Delete { if_generation: o.if_generation }
        }
    })
}

fn read_on_handle(o: v1::ReadOnHandle) -> Translated<Read> {
    let verb = o
        .verb
        .ok_or_else(|| invalid("the handle read operation is missing, or this version does not know it"))?;
    let handle = HandleId(o.handle);
    let (path, node_read) = match verb {
        WireRead::Contents(o) => (o.path, NodeRead::Contents),
        WireRead::Stat(o) => (o.path, NodeRead::Stat),
        WireRead::Counter(o) => (o.path, NodeRead::Counter),
        WireRead::Directory(mut o) => (std::mem::take(&mut o.path), listing(o)),
        WireRead::Permit(v1::FindPermit {}) => return Ok(Read::FreePermit(handle)),
        WireRead::Sequencer(v1::GetSequencer {}) => return Ok(Read::SequencerOf(handle)),
    };
    no_path(&path, false)?;
    Ok(Read::OnHandle(handle, node_read))
}

/// An operation on a handle has no path, and creates no nodes.
fn no_path(path: &str, makes_nodes: bool) -> Translated<()> {
    match path.is_empty() && !makes_nodes {
        true => Ok(()),
        false => Err(invalid("a handle operation takes no path and creates nothing: omit both")),
    }
}

fn listing(o: v1::ReadDirectory) -> NodeRead {
    let limit = if o.limit == 0 { DEFAULT_PAGE } else { o.limit.min(MAX_PAGE) as usize };
    NodeRead::Directory { after: o.after, limit, at_revision: o.at_revision }
}

fn list_limit(limit: u32) -> usize {
    if limit == 0 { DEFAULT_LIST } else { limit.min(MAX_LIST) as usize }
}

fn creation(o: v1::Creation) -> Translated<Creation> {
    let kind = match o.kind() {
        v1::Kind::Directory => NodeKind::Directory,
        v1::Kind::File => NodeKind::File,
        v1::Kind::Counter => NodeKind::Counter,
        v1::Kind::Unspecified => {
            return Err(invalid("`create.kind` must say what to create: a directory, a file or a counter"));
        }
    };
    let v1::Creation { must, ephemeral, contents, acl, parents, .. } = o;
    Ok(Creation { must, kind, ephemeral, contents, acl: acl.map(acl_names), parents })
}

fn new_names(names: Option<v1::AclNames>) -> Translated<AclNames> {
    let why = "`names` is missing: set all three ACL names; an empty name allows everybody";
    names.map(acl_names).ok_or_else(|| invalid(why))
}

fn acl_names(names: v1::AclNames) -> AclNames {
    let v1::AclNames { read, write, change_acl } = names;
    AclNames { read: read.into(), write: write.into(), change_acl: change_acl.into() }
}

fn comparison(counter: &v1::CounterCompares) -> Translated<Comparison> {
    Ok(match counter.comparison() {
        WireComparison::Less => Comparison::Less,
        WireComparison::AtMost => Comparison::AtMost,
        WireComparison::Equal => Comparison::Equal,
        WireComparison::NotEqual => Comparison::NotEqual,
        WireComparison::AtLeast => Comparison::AtLeast,
        WireComparison::Greater => Comparison::Greater,
        WireComparison::Unspecified => {
            return Err(invalid("this version does not know the counter comparison"));
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What may look at more than it answers is kept away from the thread that answers all clients: a page of sessions
    /// counts the handles of each.
    #[test]
    fn listings_and_counts_are_long() {
        let path = || "/d".to_owned();
        for (operation, long) in [
            (Operation::ListLocks(v1::ListLocks::default()), true),
            (Operation::ListSessions(v1::ListSessions::default()), true),
            (Operation::GetQuota(v1::GetQuota { path: path() }), true),
            (Operation::GetStat(v1::GetStat { path: path() }), false),
            (
                Operation::ReadDirectory(v1::ReadDirectory { path: path(), ..v1::ReadDirectory::default() }),
                false,
            ),
        ] {
            let shown = format!("{operation:?}");
            match work(Some(v1::Operation { operation: Some(operation) }), "test") {
                Ok(Work::Read(read)) => assert_eq!(read.is_long(), long, "{shown}"),
                _ => panic!("{shown} is a read"),
            }
        }
    }
}
