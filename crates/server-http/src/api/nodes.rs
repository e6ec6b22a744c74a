//! Directories, and what all kinds of nodes have in common: metadata and deletion.

use std::num::NonZeroU32;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bramah_machine::{Extent, Path, Permissions, Right, State};
use bramah_server_front::translate;
use bramah_wire::v1;
use bramah_wire::v1::operation::Operation;
use bramah_wire::v1::outcome::Outcome;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::access::AclNames;
use super::counters::CounterValue;
use super::files::{CreateOptions, Written};
use crate::call::Call;
use crate::headers::{EXACTLY_ONCE, IF_MATCH, SEQUENCER, required_generation};
use crate::problem::{Problem, Result, answer};
use crate::route::{Empty, Route, Tagged};

/// Maximum number of entries on a page. Encoding more would delay other clients.
const MAX_PAGE: u32 = 1_000;

/// A page with contents ends once they have this size.
const PAGE_BYTES: usize = 1 << 20;

/// Maximum number of nodes in a tree that is read at once.
const MAX_TREE: usize = 1_000;

pub(super) fn routes() -> Vec<Route> {
    let deletion = |request, name| {
        Route::new(request, delete)
            .named(name, "Delete a node of any kind")
            .with(&[IF_MATCH, SEQUENCER])
            .with(EXACTLY_ONCE)
    };
    vec![
        Route::new("GET /v1/nodes/{path}", stat).named("stat", "Read the metadata of a node"),
        Route::new("GET /v1/directories/{path}", list).named("list_directory", "List a directory"),
        Route::new("GET /v1/tree/{path}", tree).named("read_tree", "List a directory recursively"),
        Route::new("PUT /v1/directories/{path}", create)
            .named("create_directory", "Create a directory")
            .with(&[SEQUENCER])
            .with(EXACTLY_ONCE),
        deletion("DELETE /v1/nodes/{path}", "delete_node"),
        deletion("DELETE /v1/files/{path}", "delete_file"),
        deletion("DELETE /v1/counters/{path}", "delete_counter"),
        deletion("DELETE /v1/directories/{path}", "delete_directory"),
    ]
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum NodeKind {
    Directory,
    File,
    Counter,
}

impl From<v1::Kind> for NodeKind {
    fn from(kind: v1::Kind) -> Self {
        match kind {
            v1::Kind::Directory => Self::Directory,
            v1::Kind::Counter => Self::Counter,
            v1::Kind::File | v1::Kind::Unspecified => Self::File,
        }
    }
}

#[derive(Serialize, JsonSchema)]
struct Stat {
    kind: NodeKind,
    /// Greater than that of any earlier node of the same name.
    instance: u64,
    content_generation: u64,
    lock_generation: u64,
    acl_generation: u64,
    /// XXH3-64 of the contents, in hexadecimal.
    checksum: String,
    length: u64,
    children: u64,
    created_revision: u64,
    modified_revision: u64,
    /// The node is deleted once no session has it open.
    ephemeral: bool,
    acl: AclNames,
}

impl From<v1::Stat> for Stat {
    fn from(stat: v1::Stat) -> Self {
        Self {
            kind: stat.kind().into(),
            instance: stat.instance,
            content_generation: stat.content_generation,
            lock_generation: stat.lock_generation,
            acl_generation: stat.acl_generation,
            checksum: format!("{:016x}", stat.checksum),
            length: stat.length,
            children: stat.children,
            created_revision: stat.created_revision,
            modified_revision: stat.modified_revision,
            ephemeral: stat.ephemeral,
            acl: stat.acl.unwrap_or_default().into(),
        }
    }
}

/// The metadata of a node, and the caller's permissions.
#[derive(Serialize, JsonSchema)]
struct Node {
    #[serde(flatten)]
    stat: Stat,
    may_write: bool,
    may_change_acl: bool,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct ListOptions {
    /// The last name on the previous page.
    after: String,
    /// Maximum number of entries. A page never has more than 1000.
    limit: Option<u32>,
    /// The revision of the previous page, so that all pages show the same state. The replica that served that page
    /// keeps the revision for 30 s.
    revision: Option<u64>,
    /// Include file contents. Each page then shows the latest state, and is limited to 1 MiB of contents.
    contents: bool,
}

#[derive(Serialize, JsonSchema)]
struct DirectoryPage {
    entries: Vec<DirectoryEntry>,
    /// Whether there is another page.
    more: bool,
    revision: u64,
}

/// A directory entry. `locked` and a counter's value may be newer than the revision of the page.
#[derive(Serialize, JsonSchema)]
struct DirectoryEntry {
    name: String,
    kind: NodeKind,
    /// Null if the caller may not read the node.
    stat: Option<Stat>,
    locked: bool,
    #[serde(flatten)]
    counter: Option<CounterValue>,
    /// With `contents=true`: the file contents, if they are UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    contents: Option<String>,
    /// With `contents=true`: the file contents in base64, if they are not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    contents_base64: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct TreeOptions {
    /// How many levels to list. Default: all.
    depth: Option<NonZeroU32>,
}

#[derive(Serialize, JsonSchema)]
struct Tree {
    /// Each directory is followed by its descendants, if the caller may read it.
    nodes: Vec<TreeNode>,
    /// Whether the list was truncated at 1000 nodes. If so, list the directories page by page.
    more: bool,
    revision: u64,
}

#[derive(Serialize, JsonSchema)]
struct TreeNode {
    path: String,
    kind: NodeKind,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct DeleteOptions {
    /// Also delete everything below the node.
    recursive: bool,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Deleted {
    revision: u64,
}

impl TryFrom<Outcome> for Deleted {
    type Error = Problem;

    fn try_from(outcome: Outcome) -> Result<Self> {
        let v1::Deleted { revision } = answer!(Deleted, outcome)?;
        Ok(Self { revision })
    }
}

async fn stat(call: Call, _: Empty, (): ()) -> Result<Tagged<Node>> {
    let stat = call.stat().await?;
    let state = call.cell().view();
    let path = call.node()?;
    let may = |right| {
        state.node(&path).is_some_and(|node| state.permissions(call.principal()).may(&node.acl, right))
    };
    let node =
        Node { stat: stat.into(), may_write: may(Right::Write), may_change_acl: may(Right::ChangeAcl) };
    Ok(Tagged::of(&call, node.stat.content_generation, node.stat.modified_revision, node))
}

async fn list(call: Call, options: ListOptions, (): ()) -> Result<DirectoryPage> {
    let ListOptions { after, limit, revision, contents } = options;
    let limit = limit.unwrap_or(MAX_PAGE).min(MAX_PAGE);
    let at_revision = revision.unwrap_or(0);
    if contents && at_revision != 0 {
        return Err(Problem::invalid("`revision` cannot be used with `contents`"));
    } else if contents {
        let directory = call.node()?;
        let limit = if limit == 0 { MAX_PAGE } else { limit };
        return call
            .read_many(move |call, state| with_contents(call, state, &directory, &after, limit))
            .await;
    }
    let read = v1::ReadDirectory { path: call.path.clone(), after, limit, at_revision };
    let page = answer!(Directory, call.execute(Operation::ReadDirectory(read)).await?)?;
    let state = call.cell().view();
    let directory = call.node()?;
    let entries = page.entries.into_iter().map(|found| entry(&call, &state, &directory, found)).collect();
    Ok(DirectoryPage { entries, more: page.more, revision: page.revision })
}

fn with_contents(
    call: &Call,
    state: &State,
    directory: &Path,
    after: &str,
    limit: u32,
) -> Result<DirectoryPage> {
    call.check_owned(state, Extent::Children)?;
    let permissions = state.permissions(call.principal());
    let (found, more) = permissions
        .read(directory)?
        .directory(Some(after).filter(|name| !name.is_empty()), limit as usize)?;
    let mut page = DirectoryPage { entries: Vec::new(), more, revision: state.revision() };
    let mut bytes = 0;
    for bramah_machine::DirectoryEntry { name, stat } in found {
        if bytes >= PAGE_BYTES {
            page.more = true;
            break;
        }
        let file = child(directory, &name).and_then(|path| permissions.read(&path).ok()?.contents().ok());
        let found = v1::DirectoryEntry { name, stat: Some(translate::stat(&stat)) };
        let mut entry = entry(call, state, directory, found);
        if let Some(file) = file {
            bytes += file.contents.len();
            match str::from_utf8(&file.contents) {
                Ok(text) => entry.contents = Some(text.to_owned()),
                Err(_) => entry.contents_base64 = Some(STANDARD.encode(&file.contents)),
            }
        }
        page.entries.push(entry);
    }
    Ok(page)
}

fn child(directory: &Path, name: &str) -> Option<Path> {
    Path::parse(&format!("{}/{name}", directory.as_str().trim_end_matches('/'))).ok()
}

fn entry(call: &Call, state: &State, directory: &Path, found: v1::DirectoryEntry) -> DirectoryEntry {
    let stat = found.stat.unwrap_or_default();
    let permissions = state.permissions(call.principal());
    let node = child(directory, &found.name).and_then(|path| permissions.read(&path).ok());
    let lock = node.as_ref().and_then(|node| state.lock(node.path()));
    DirectoryEntry {
        name: found.name,
        kind: stat.kind().into(),
        // No node has instance 0.
        stat: (stat.instance != 0).then(|| stat.into()),
        locked: lock.is_some_and(|lock| lock.holders().next().is_some()),
        counter: node.and_then(|node| node.counter().ok()).map(|(value, _)| value.into()),
        contents: None,
        contents_base64: None,
    }
}

async fn tree(call: Call, TreeOptions { depth }: TreeOptions, (): ()) -> Result<Tree> {
    let top = call.node()?;
    let depth = depth.map_or(u32::MAX, NonZeroU32::get);
    let reading = call.read_many(move |call, state| {
        call.check_owned(state, if depth == 1 { Extent::Children } else { Extent::Subtree })?;
        let mut tree = Tree { nodes: Vec::new(), more: false, revision: state.revision() };
        tree.add_below(&state.permissions(call.principal()), &top, depth).map(|()| tree)
    });
    reading.await
}

impl Tree {
    fn add_below(&mut self, permissions: &Permissions<'_>, directory: &Path, depth: u32) -> Result<()> {
        let (entries, more) =
            permissions.read(directory)?.directory(None, MAX_TREE + 1 - self.nodes.len())?;
        self.more |= more;
        for bramah_machine::DirectoryEntry { name, stat } in entries {
            if self.nodes.len() == MAX_TREE {
                self.more = true;
                break;
            }
            let path = format!("{}/{name}", directory.as_str().trim_end_matches('/'));
            let kind = match stat.kind {
                bramah_machine::NodeKind::Directory => NodeKind::Directory,
                bramah_machine::NodeKind::File => NodeKind::File,
                bramah_machine::NodeKind::Counter => NodeKind::Counter,
            };
            let below =
                Path::parse(&path).ok().filter(|_| depth > 1 && !stat.is_hidden() && stat.children > 0);
            self.nodes.push(TreeNode { path, kind });
            if let Some(below) = below {
                self.add_below(permissions, &below, depth - 1)?;
            }
        }
        Ok(())
    }
}

async fn create(call: Call, options: CreateOptions, (): ()) -> Result<Written> {
    let create = v1::CreateDirectory { path: call.path.clone(), parents: options.parents };
    call.write(Operation::CreateDirectory(create)).await?.try_into()
}

async fn delete(call: Call, options: DeleteOptions, (): ()) -> Result<Deleted> {
    let path = call.path.clone();
    let operation = match (options.recursive, required_generation(call.headers())?) {
        (false, if_generation) => Operation::Delete(v1::Delete { path, if_generation }),
        (true, None) => Operation::DeleteTree(v1::DeleteTree { path }),
        (true, Some(_)) => {
            return Err(Problem::invalid(
                "`If-Match` cannot be used with `recursive`: a tree has no generation",
            ));
        }
    };
    call.write(operation).await?.try_into()
}
