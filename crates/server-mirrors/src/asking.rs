//! Asks the replicas of another cell, and says which of them failed.

use std::time::Duration;

use bramah_machine::State;
use bramah_server_front::translate::{failure, unavailable};
use bramah_wire::v1::Failure;
use bramah_wire::v1::failure::Code;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep, timeout_at};

use crate::messages::is_transient;

/// How long one replica of a source may be silent before the next one is asked, too.
const ASK_NEXT_AFTER: Duration = Duration::from_millis(200);
/// No cell has more replicas.
const MAX_ASKED: u32 = 32;

/// The client addresses of a cell, of which there is at least one.
pub(crate) fn addresses_of(state: &State, cell: &str) -> Result<Vec<String>, Failure> {
    let unknown = || format!("the cell {cell} is not in the list of cells; add it with `bramah cell add`");
    let known = state.cell_map().cell(cell).map(|known| known.addresses.clone());
    known.filter(|all| !all.is_empty()).ok_or_else(|| failure(Code::NotFound, unknown()))
}

/// The first answer from any of these addresses of a cell.
pub(crate) async fn ask_any<T, F: Future<Output = Result<T, Failure>>>(
    cell: &str,
    addresses: Vec<String>,
    deadline: Instant,
    ask: impl Fn(String) -> F,
) -> Result<T, Failure> {
    let mut asked = FuturesUnordered::new();
    let mut failed = None;
    for (turn, address) in (0..MAX_ASKED).zip(addresses) {
        let answer = ask(address.clone());
        asked.push(async move {
            sleep(ASK_NEXT_AFTER * turn).await;
            answer.await.map_err(|failure| at_source(cell, &address, failure))
        });
    }
    while let Ok(Some(answer)) = timeout_at(deadline, asked.next()).await {
        match answer {
            Ok(answer) => return Ok(answer),
            Err(failure) => failed = Some(more_telling(failed, failure)),
        }
    }
    Err(failed.unwrap_or_else(|| unavailable(format!("the cell {cell} did not answer in time"))))
}

/// Says which replica of which cell a failure comes from.
pub(crate) fn at_source(cell: &str, address: &str, failure: Failure) -> Failure {
    let (code, advice) = match failure.code() {
        // It is not the operator's own token that was refused.
        Code::PermissionDenied | Code::Unauthenticated => {
            (Code::PermissionDenied, "; check this cell's `mirror_credentials`")
        }
        code => (code, ""),
    };
    self::failure(code, format!("the cell {cell} at {address}: {}{advice}", failure.message))
}

/// Of the failures of two replicas, the one that an operator should see.
pub(crate) fn more_telling(earlier: Option<Failure>, later: Failure) -> Failure {
    earlier.filter(|earlier| !is_transient(earlier)).unwrap_or(later)
}
