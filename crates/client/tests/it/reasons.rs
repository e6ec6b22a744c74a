//! The reason of a failure decides whether a call is routed again. Its text counts only if it has no reason.

use bramah_client::Error;
use bramah_wire::v1;
use bramah_wire::v1::failure::{Code, Reason};

use crate::fake::{Act, Cell, failure};

/// Guarantee M-1.
#[tokio::test(start_paused = true)]
async fn only_a_call_in_the_wrong_cell_is_sent_again() {
    for (reason, text, is_sent_again) in [
        (Reason::WrongCell.into(), "ask somebody else", true),
        (0, "wrong cell: /c belongs to the cell west", true),
        (0, "ask somebody else", false),
        (99, "wrong cell: a reason of a later version", false),
    ] {
        let cell = Cell::start(1).await;
        cell.act(|world| _ = world.set("/ls/_map", "self east 1\n"));
        let client = cell.client().connect().await.unwrap();
        let refusal = v1::Failure { reason, ..failure(Code::InvalidArgument, text) };
        cell.behave(1, |replica| replica.acts.push_back(Act::Refuse(refusal)));
        match client.counter("/c").increment(1).await {
            Ok(1) if is_sent_again => {}
            Err(Error::InvalidArgument { .. }) if !is_sent_again => {}
            other => panic!("{reason}, {text:?}: {other:?}"),
        }
    }
}
