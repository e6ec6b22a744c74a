//! A call of Consul's API (guarantee U-1). Its result goes into the news, for the replica that has sent it.

use crate::command::Command;
use crate::command::definition::{Context, Definition, Facts, Sender, Tagged, Touches};
use crate::consul::{Call, Error, Operation};
use crate::planted::{self, Bug};
use crate::results::outcome::Refusal;
use crate::results::rejection::Rejection;
use crate::results::reply::Reply;
use crate::state::State;

impl Tagged for Call {
    const TAG: u32 = 10;
    const MAY_BE_LARGE: bool = true;

    fn without_secret(self) -> Option<Self> {
        None
    }
}

impl Definition for Call {
    fn facts(&self) -> Facts<'_> {
        let touches = match &self.operation {
            Operation::Edit(edit) => Touches::Catalog(edit),
            _ => Touches::Nothing,
        };
        // Whether the calls of an entry take long depends on the keys, so the store judges them together.
        Facts {
            since: 7,
            sender: Sender::ClientOf("Consul"),
            touches,
            takes_long: false,
            is_remedy: matches!(&self.operation, Operation::Txn(steps) if steps.iter().all(|step| step.verb.deletes())),
        }
    }

    fn apply(self, context: Context<'_>) -> Result<Reply, Refusal> {
        let Call { origin, operation } = self;
        let Context { state, caller, options, is_token_revoked, events, effects, news } = context;
        let is_first = state.open_consul().senders.admit(origin.sender, origin.number, origin.settled);
        if !is_first && !planted::is(Bug::ConsulCallRepeated) {
            return Ok(Reply::DONE);
        }
        let tells_renewal = matches!(operation, Operation::Renew(_)) && state.rules.tells_consul_renewals();
        let on_tree = |state: &mut State, transaction: Command| {
            state.check_ownership(transaction.facts().touches, None)?;
            // A transaction has no news for Consul's table.
            let news = &mut Default::default();
            transaction.apply(Context { state, caller, options, is_token_revoked, events, effects, news })?;
            Ok(())
        };
        let result = match is_token_revoked {
            true => Err(Rejection::TokenRevoked.into()),
            false => state.call_consul(operation, &caller.principal, &mut news.keys, on_tree),
        };
        let reply = match result {
            Ok(_) | Err(Error::NoSession(_)) if tells_renewal => {
                Reply::ConsulRenewal { is_alive: result.is_ok() }
            }
            _ => Reply::DONE,
        };
        if news.sender == Some(origin.sender) {
            news.replies.push((origin.number, result));
        }
        Ok(reply)
    }
}
