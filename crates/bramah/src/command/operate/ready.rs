//! `bramah ready`: asks one replica for its health checks, for containers without an HTTP client.

use bramah_client::{Code, Error, HealthCheck};
use serde_json::json;

use crate::cli::{ReadyArgs, Shared};
use crate::command::helpers::connect::builder;
use crate::output::{Exit, Failure, Printer};

/// Asks the replica at the first address. The others have checks of their own.
pub async fn run(shared: &Shared, args: &ReadyArgs) -> Result<(), Failure> {
    let address = &shared.addresses[0];
    let builder = builder(shared, "bramah ready").addresses(address);
    let check = if args.alive { HealthCheck::Live } else { HealthCheck::Ready };
    // With `require_identity`, only the health checks are open to everybody.
    let status = async {
        match builder.status_of(address, false).await {
            Err(Error::Unauthenticated { .. }) => Ok(None),
            status => status.map(Some),
        }
    };
    let checked = tokio::try_join!(status, builder.check_health(address, check));
    let (status, ()) = checked.map_err(|error| not_ready(address, error))?;
    let (who, value) = match status {
        Some(status) => (
            format!("replica {} of the cell {}", status.replica, status.cell),
            json!({ "address": address, "cell": status.cell, "replica": status.replica, "role": status.role }),
        ),
        None => (
            format!("the replica at {address}"),
            json!({ "address": address, "cell": null, "replica": null, "role": null }),
        ),
    };
    let text = format!("{who} {}", if args.alive { "answers" } else { "is ready" });
    Printer { json: shared.is_json() }.answer(text, value)
}

fn not_ready(address: &str, error: Error) -> Failure {
    if matches!(error.code(), Code::InvalidArgument | Code::Unauthenticated) {
        return error.into();
    }
    Failure {
        exit: Exit::Unavailable,
        code: "not_ready".into(),
        message: format!("the replica at {address} is not ready: {error}"),
        next: Some("`bramah status` shows the replicas of the cell, and what is wrong with each".into()),
    }
}
