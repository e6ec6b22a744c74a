//! Barriers, at which several parties wait for each other before and after their work.

use crate::api::client::Client;
use crate::api::counter::Counter;
use crate::api::handle::Handle;
use crate::api::txn::{Guard, TxnOp};
use crate::api::watch::Watch;
use crate::error::Error;
use crate::node::Kind;
use crate::session::watch_events::EventKind;

/// A double barrier for a fixed number of parties, created by [`Client::barrier`].
///
/// * [`Barrier::enter`] returns after this number of parties has entered, and [`Entered::leave`] after all have left.
/// * A party whose session ends counts as having left. If that happens before all have entered, the others
///   wait for another party.
/// * The barrier is reusable. All its nodes are ephemeral, except for a counter that holds the number of the
///   last completed round. The counter is permanent, so that slow parties can still see that their round
///   completed.
/// * Each party is woken once when all have entered, and once when all have left.
#[derive(Clone, Debug)]
pub struct Barrier {
    client: Client,
    path: String,
    parties: u64,
}

/// A party that has entered. Dropping it leaves the barrier without waiting for the others.
#[derive(Debug)]
#[must_use = "dropping it leaves the barrier at once"]
pub struct Entered {
    round: Handle,
    member: Handle,
}

impl Client {
    /// A barrier in the directory at `path`. All parties must pass the same `parties` value.
    pub fn barrier(&self, path: impl Into<String>, parties: u64) -> Barrier {
        Barrier { client: self.clone(), path: path.into(), parties }
    }
}

impl Barrier {
    /// Enters the barrier, and waits until all parties have entered.
    ///
    /// # Errors
    /// The errors of [`Client::open`] and [`Client::watch`].
    pub async fn enter(&self) -> Result<Entered, Error> {
        let round = self.client.open(format!("{}/round", self.path)).read().write().create();
        let round = round.kind(Kind::Directory).ephemeral().parents().await?;
        let complete = self.client.counter(format!("{}/complete", self.path));
        let kinds = [EventKind::Created, EventKind::CounterChanged];
        let mut completions = self.client.watch(complete.path()).kinds(kinds).await?;
        let name = format!("party-{}", round.number());
        let member = round.open(name).write().create_new().ephemeral().await?;
        // Each round has a new directory, and the instances of the directories grow.
        let number = round.instance().cast_signed();
        if round.stat().await?.children >= self.parties {
            self.complete(&complete, number).await?;
        }
        while last_complete(&complete).await?.is_none_or(|last_complete| last_complete < number) {
            completions.next().await?;
        }
        Ok(Entered { round, member })
    }

    /// Notes that the round is complete. The number never decreases, because a slow party may note an old round.
    async fn complete(&self, complete: &Counter, number: i64) -> Result<(), Error> {
        loop {
            match last_complete(complete).await? {
                Some(last_complete) if last_complete >= number => return Ok(()),
                Some(last_complete) => match complete.set(number).if_value(last_complete).await {
                    Err(Error::ValueMismatch { .. }) => {}
                    set => return set.map(drop),
                },
                None => {
                    let path = complete.path();
                    let set = TxnOp::set_counter(path, number);
                    // If the counter exists by now, the loop reads it again.
                    let _ = self.client.txn().when([Guard::absent(path)]).then([set]).commit().await?;
                }
            }
        }
    }
}

/// The number of the last complete round.
async fn last_complete(complete: &Counter) -> Result<Option<i64>, Error> {
    match complete.get().await {
        Err(Error::NotFound { .. }) => Ok(None),
        last_complete => last_complete.map(Some),
    }
}

impl Entered {
    /// Leaves the barrier, and waits until all parties have left.
    ///
    /// # Errors
    /// The errors of [`Client::watch`]. The party has left the barrier even if the call fails.
    pub async fn leave(self) -> Result<(), Error> {
        let Self { round, member } = self;
        let client = round.client().clone();
        let path = round.path().to_owned();
        let instance = round.instance();
        let deletions: Watch = client.watch(&*path).kinds([EventKind::Deleted]).await?;
        member.close().await;
        round.close().await;
        wait_until_gone(&client, &path, instance, deletions).await
    }
}

/// The cell deletes the directory of a round when the last party has closed it.
async fn wait_until_gone(
    client: &Client,
    path: &str,
    instance: u64,
    mut deletions: Watch,
) -> Result<(), Error> {
    loop {
        match client.stat(path).await {
            Err(Error::NotFound { .. }) => return Ok(()),
            stat if stat.as_ref().is_ok_and(|stat| stat.instance != instance) => return Ok(()),
            stat => drop((stat?, deletions.next().await?)),
        }
    }
}
