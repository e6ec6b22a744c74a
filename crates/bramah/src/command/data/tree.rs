//! `bramah tree`: shows a directory and everything below it.

use bramah_client::{Client, Code, DirectoryEntry, Kind};
use serde_json::{Value, json};

use super::nodes::{kind_mark, stat_json};
use crate::cli::{Shared, TreeArgs};
use crate::command::helpers::connect::client;
use crate::command::helpers::stores::note_consul_directory;
use crate::output::{Failure, Printer};

/// A node and what is below it.
struct Branch {
    entry: DirectoryEntry,
    below: Vec<Branch>,
}

/// Prints the tree. Each directory is read separately, so a change meanwhile may be visible in part.
pub async fn run(shared: &Shared, args: TreeArgs) -> Result<(), Failure> {
    note_consul_directory(shared, &args.path);
    let client = client(shared).await?;
    let read = read(&client, args.path.clone(), args.depth).await;
    client.close().await;
    let branches = read?;
    let answer = json!({ "path": args.path, "children": branches.iter().map(as_json).collect::<Vec<_>>() });
    let mut lines = vec![args.path];
    draw(&branches, "", &mut lines);
    Printer { json: shared.is_json() }.answer(lines.join("\n"), answer)
}

/// Boxed, because the recursion is as deep as the tree, at most 64 levels.
fn read(
    client: &Client,
    path: String,
    depth: u32,
) -> std::pin::Pin<Box<dyn Future<Output = Result<Vec<Branch>, Failure>> + '_>> {
    Box::pin(async move {
        let mut branches = Vec::new();
        for entry in client.list(&path).await? {
            let child = format!("{}/{}", path.trim_end_matches('/'), entry.name);
            let mut below = Vec::new();
            // A mount may look empty in the listing of its parent.
            if entry.stat.kind == Kind::Directory && !entry.stat.is_hidden() && depth > 1 {
                below = match read(client, child, depth - 1).await {
                    // The directory was deleted meanwhile, or the caller may not read it.
                    Err(failure) if is_of_one_directory(&failure) => Vec::new(),
                    read => read?,
                };
            }
            branches.push(Branch { entry, below });
        }
        Ok(branches)
    })
}

fn is_of_one_directory(failure: &Failure) -> bool {
    let codes = [Code::NotFound, Code::PermissionDenied].map(|code| serde_json::to_value(code).ok());
    codes.iter().flatten().any(|code| code.as_str() == Some(&*failure.code))
}

fn draw(branches: &[Branch], indent: &str, lines: &mut Vec<String>) {
    for (number, branch) in branches.iter().enumerate() {
        let last = number + 1 == branches.len();
        let (turn, under) = if last { ("└── ", "    ") } else { ("├── ", "│   ") };
        let stat = &branch.entry.stat;
        lines.push(format!("{indent}{turn}{}{}", branch.entry.name, kind_mark(stat)));
        draw(&branch.below, &format!("{indent}{under}"), lines);
    }
}

fn as_json(branch: &Branch) -> Value {
    let mut node = stat_json(&branch.entry.stat);
    node["name"] = json!(branch.entry.name);
    if branch.entry.stat.kind == Kind::Directory {
        node["children"] = branch.below.iter().map(as_json).collect();
    }
    node
}
