//! What the operator of two regions does, as docs/regions.md says. A command that a fault has interrupted is repeated.

use std::time::Duration;

use bramah_checkers::check::keyspace::{Request, Step};
use bramah_client::{Client, Error, MirrorState, Mirrored, Route};
use bramah_etcd::keyspace::KeyRange;
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::super::{EAST, WEST, persist, switches};
use super::clients::{APP, SHARED};
use crate::storm::application::Application;
use crate::storm::keyspace::Connection;

/// The operator knows that no client has a longer lease, and so saves the storm most of the default.
pub(super) const LOCK_DELAY_MS: u64 = 15_000;

/// What is to be done in a cell.
#[derive(Clone, Copy, Debug)]
pub(super) enum Task {
    /// Lists the other cell, creates the data, and mounts the shared directory.
    SetUp,
    /// Replaces the data with mirrors of the other cell.
    Follow,
    Switch,
    Promote,
    Resync,
    /// What `bramah cell resume` does.
    Resume,
}

fn mirrored() -> [Mirrored; 2] {
    [Mirrored::tree(APP), Mirrored::keys(APP)]
}

/// `other` is the name of the other cell, and an application in it.
pub(super) async fn carry_out(
    task: Task,
    own: Application,
    (name, other): (&str, Application),
) -> Result<(), Error> {
    let mut random = StdRng::seed_from_u64(own.seed);
    let client = own.connect(Route::Any, &mut random).await;
    match task {
        Task::SetUp => {
            persist(|| client.add_cell(name, &other.addresses[..])).await?;
            persist(|| client.mount(SHARED, [EAST, WEST])).await?;
            persist(|| client.mkdir_all(APP)).await?;
        }
        Task::Follow => delete_data(&own, &client).await?,
        Task::Resume => {
            persist(|| redo_switches(&client)).await?;
            persist(|| client.reopen_mounts()).await?;
            persist(|| client.lift_fence()).await?;
        }
        Task::Switch | Task::Promote | Task::Resync => {}
    }
    for scope in &mirrored() {
        match task {
            Task::SetUp => {}
            Task::Follow => drop(persist(|| client.add_mirror(name, scope, scope)).await?),
            Task::Switch => switches::switch(scope, [&own, &other], &mut random).await?,
            Task::Promote | Task::Resync | Task::Resume => persist(|| change(&client, task, scope)).await?,
        }
    }
    client.close().await;
    Ok(())
}

async fn redo_switches(client: &Client) -> Result<(), Error> {
    let (undone, mut silent) = client.undone_switches().await?;
    for switch in &undone {
        client.redo_switch(switch).await?;
    }
    silent.pop().map_or(Ok(()), |(_, error)| Err(error))
}

/// Does nothing if an earlier attempt has succeeded.
async fn change(client: &Client, task: Task, scope: &Mirrored) -> Result<(), Error> {
    let state = client.mirrors().await?.into_iter().find(|it| it.target == *scope).map(|it| it.state);
    match (task, state) {
        (Task::Promote, Some(_)) => {
            client.promote_mirror_with_lock_delay(scope, Duration::from_millis(LOCK_DELAY_MS)).await.map(drop)
        }
        (Task::Resync, Some(MirrorState::Stopped)) => client.resync_mirror(scope).await.map(drop),
        (Task::Resume, Some(MirrorState::Paused)) => client.resume_mirror(scope).await.map(drop),
        _ => Ok(()),
    }
}

async fn delete_data(application: &Application, client: &Client) -> Result<(), Error> {
    let mut connection = Connection::new(application, 0);
    let deletion =
        || Request { then: vec![Step::Delete(KeyRange::prefix(APP.into()))], ..Request::default() };
    while connection.call(deletion()).await.is_err() {
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    match persist(|| client.delete_tree(APP)).await {
        Err(Error::NotFound { .. }) => Ok(()),
        deleted => deleted.map(drop),
    }
}
