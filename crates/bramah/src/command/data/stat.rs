//! `bramah stat`: shows the metadata of a node.

use serde_json::Value;

use super::nodes::{kind_name, stat_json};
use crate::cli::{PathArgs, Shared};
use crate::command::helpers::connect::one_call;
use crate::command::helpers::table;
use crate::numbers::with_separators;
use crate::output::{Failure, Printer};

/// Shows the metadata of a node.
pub async fn run(shared: &Shared, args: PathArgs) -> Result<(), Failure> {
    let stat = one_call(shared, async |client| client.stat(&args.path).await).await?;
    let mut table = table::new([args.path.as_str(), ""]);
    table.add_row(["kind", kind_name(&stat)]);
    for (name, number) in [
        ("bytes", stat.length),
        ("children", stat.children),
        ("content generation", stat.content_generation),
        ("instance", stat.instance),
        ("created at revision", stat.created_revision),
        ("last changed at revision", stat.modified_revision),
    ] {
        table.add_row([name.to_owned(), with_separators(number)]);
    }
    table.add_row(["ephemeral", if stat.ephemeral { "yes" } else { "no" }]);
    table.add_row(["checksum".to_owned(), format!("{:016x}", stat.checksum)]);
    let mut answer = stat_json(&stat);
    answer["path"] = Value::String(args.path.clone());
    Printer { json: shared.is_json() }.answer(table.trim_fmt(), answer)
}
