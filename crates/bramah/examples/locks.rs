//! Locks, elections, sessions, watches and recipes, as in the guides in `docs/`. The example runs against a
//! single-replica cell that it starts itself: `cargo run --example locks`.

use std::time::Duration;

use bramah_client::{
    Client, Error, Sequencer, SequencerCheck, SessionEvent, TreeCache, TreeChange, WatchEvent,
};
use bramah_server::TestCell;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let cell = TestCell::start(1).await?;
    let client = Client::connect(cell.addresses()).await?;

    getting_started(cell.addresses()).await?;
    locks(&client).await?;
    elections(&client).await?;
    worker(cell.addresses()).await?;
    sessions(&client).await?;
    restarted(cell.addresses()).await?;
    watching(&client).await?;
    copied(&client).await?;
    cached(&client).await?;
    recipes(&client, 1).await?;
    client.close().await;
    cell.stop().await;
    Ok(())
}

async fn getting_started(addresses: Vec<String>) -> Result<(), Error> {
    let client = Client::connect(addresses).await?;
    client.set("/greeting", "hello").await?;
    println!("visitor {}", client.counter("/visits").increment(1).await?);
    client.close().await;
    Ok(())
}

async fn locks(client: &Client) -> Result<(), Box<dyn std::error::Error>> {
    let lock = client.lock("/jobs/backup").parents().await?;
    println!("held as {}", lock.sequencer());
    // … the work …
    lock.release().await?;

    let lock = client.lock("/jobs/backup").await?;
    let first = lock.sequencer().clone();
    lock.release().await?;
    let lock = client.lock("/jobs/backup").await?;
    let second = lock.sequencer().clone();

    let mut newest = SequencerCheck::default();
    newest.admit(&first)?;
    newest.admit(&second)?;
    let refused = newest.admit(&first).is_err();
    assert!(refused);

    tokio::select! {
        reason = lock.lost() => println!("stop at once: {reason:?}"),
        done = work() => println!("finished: {done}"),
    }
    lock.release().await?;
    Ok(())
}

async fn work() -> &'static str {
    tokio::time::sleep(Duration::from_millis(10)).await;
    "the backup"
}

async fn elections(client: &Client) -> Result<(), Error> {
    client.mkdir("/service").await?;
    let election = client.election("/service/leader");
    let leadership = election.campaign("node-1").await?;
    println!("node-1 leads in term {}", leadership.term());

    let mut observed = client.election("/service/leader").observe().await?;
    let leader = observed.next().await?;
    assert!(leader.is_some_and(|leader| leader.value == "node-1"));
    leadership.resign().await
}

async fn worker(addresses: Vec<String>) -> Result<(), Error> {
    let client = Client::connect(addresses).await?;
    let election = client.election("/service/leader");
    tokio::select! {
        done = election.run("node-1", serve) => done?,
        _ = tokio::signal::ctrl_c() => {}
    }
    client.close().await;
    Ok(())
}

async fn serve(sequencer: Sequencer) {
    println!("serving as {sequencer}");
}

async fn sessions(client: &Client) -> Result<(), Error> {
    let listening = tokio::spawn(print_session_events(client.clone()));
    let here = client.ephemeral_node("/members/node-1", "10.0.0.1:80").await?;
    println!("{} is {:?}", here.path(), here.state());
    here.remove().await;
    listening.abort();
    Ok(())
}

/// A killed process cannot close its session, and its successor runs on another machine.
async fn restarted(addresses: Vec<String>) -> Result<(), Error> {
    let killed = Client::connect(addresses.clone()).await?;
    let next = Client::connect(addresses).await?;
    let _before = killed.ephemeral_node("/members/node-1", "10.0.0.1:80").await?;
    let here = next.ephemeral_node("/members/node-1", "10.0.0.2:80").await?;
    let told = next.get(here.path()).await?;
    println!("node-1 is now at {}", String::from_utf8_lossy(&told.contents));
    killed.close().await;
    next.close().await;
    Ok(())
}

async fn print_session_events(client: Client) {
    let mut events = client.session_events();
    while let Some(event) = events.next().await {
        match event {
            SessionEvent::Jeopardy { grace, .. } => println!("pause for at most {grace:?}"),
            SessionEvent::Safe { .. } => println!("continue"),
            SessionEvent::Expired { reason, .. } => println!("start again: {reason}"),
            _ => {}
        }
    }
}

async fn watching(client: &Client) -> Result<(), Error> {
    client.mkdir("/config").await?;
    client.set("/config/colour", "green").await?;
    let mut watch = client.watch("/config/colour").await?;
    client.set("/config/colour", "blue").await?;
    if let WatchEvent::Happened(event) = watch.next().await? {
        println!("{} {:?}", event.path, event.change);
    }
    // An application would follow the changes for as long as it runs.
    tokio::time::timeout(Duration::from_millis(100), print_changes(client)).await.unwrap_or(Ok(()))
}

async fn print_changes(client: &Client) -> Result<(), Error> {
    let mut watch = client.watch("/config").subtree().await?;
    let colour = client.get("/config/colour").await?;
    println!("{} bytes", colour.contents.len());
    loop {
        match watch.next().await? {
            WatchEvent::Happened(event) => println!("{} {:?}", event.path, event.change),
            WatchEvent::Gap { resume } => {
                println!("read /config again: changes up to {resume} may be missing")
            }
            _ => {}
        }
    }
}

async fn copied(client: &Client) -> Result<(), Error> {
    let config = client.tree_cache("/config").await?;
    if let Some(colour) = config.tree().get("/config/colour") {
        println!("the colour is {}", String::from_utf8_lossy(&colour.contents));
    }
    // An application would follow the changes for as long as it runs.
    let _ = tokio::time::timeout(Duration::from_millis(100), print_tree_changes(&config)).await;
    Ok(())
}

async fn cached(client: &Client) -> Result<(), Error> {
    client.set("/shop/settings/colour", "green").parents().await?;
    let settings = client.cache("/shop/settings").await?;
    let colour = settings.get("/shop/settings/colour").await?;
    println!("the cached colour is {}", String::from_utf8_lossy(&colour.contents));
    Ok(())
}

async fn print_tree_changes(config: &TreeCache) {
    let mut changes = config.changes();
    while let Some(change) = changes.next().await {
        match change {
            TreeChange::Anew(tree) => println!("{} nodes", tree.len()),
            TreeChange::Added(node) => println!("{} was added", node.path),
            TreeChange::Changed { now, .. } => println!("{} has {} bytes", now.path, now.contents.len()),
            TreeChange::Removed(node) => println!("{} was removed", node.path),
            _ => {}
        }
    }
}

async fn recipes(client: &Client, parties: u64) -> Result<(), Error> {
    let hour = std::time::Duration::from_secs(3_600);
    if let Some(run) = client.lock("/jobs/report").parents().once_per(hour).await? {
        println!("reporting under {}", run.sequencer());
        run.record_result("ok").await;
    }

    let mails = client.work_queue("/outbox").retry_delay(std::time::Duration::from_secs(10));
    mails.put("to Alice").await?;
    let delivery = mails.take().await?;
    println!("attempt {}: {}", delivery.attempt, String::from_utf8_lossy(&delivery.contents));
    delivery.ack().await?;

    let queue = client.queue("/mail");
    queue.put("to Alice").await?;
    let item = queue.take().await?;
    println!("item {}: {}", item.number, String::from_utf8_lossy(&item.contents));

    let entered = client.barrier("/round", parties).enter().await?;
    // … the work …
    entered.leave().await?;

    let latch = client.latch("/shards-loaded");
    latch.create(1).await?;
    latch.count_down().await?;
    latch.wait().await?;

    let permit = client.semaphore("/uploads", 3)?.acquire().await?;
    println!("uploading under {}", permit.sequencer());
    permit.release().await?;
    Ok(())
}
