//! `bramah mkdir`: creates a directory.

use bramah_client::Client;
use serde_json::json;

use crate::cli::{MkdirArgs, Shared};
use crate::command::helpers::connect::one_call;
use crate::output::{Failure, Printer};

/// Creates a directory.
pub async fn run(shared: &Shared, args: MkdirArgs) -> Result<(), Failure> {
    let mkdir = async |client: &Client| {
        if args.parents { client.mkdir_all(&args.path).await } else { client.mkdir(&args.path).await }
    };
    let made = one_call(shared, mkdir).await?;
    let answer = json!({ "path": args.path, "revision": made.revision, "created": made.created });
    Printer { json: shared.is_json() }.answer("", answer)
}
