//! The Rust driver for the client scenarios. `clients/README.md` describes its protocol.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::time::Duration;

use bramah_client::discovery::{Instance, Registration};
use bramah_client::{
    Cache, Client, Code, Delivery, EphemeralNode, Error, Guard, Leadership, Lock, Permit, TxnOp, Watch,
    WatchEvent,
};
use futures_util::future::try_join_all;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::sleep;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

#[derive(Deserialize)]
struct Connect {
    addresses: Vec<String>,
    ca_file: String,
    cert_file: String,
    lease_ms: u64,
    bug: String,
}

#[derive(Deserialize)]
#[serde(tag = "op", rename_all = "snake_case")]
enum Request {
    Session,
    Increment { path: String, workers: usize, each: usize },
    Lock { path: String },
    Held,
    FencedSet { path: String, value: String },
    Unlock,
    Lost,
    AcquirePermit { path: String, permits: usize },
    TryPermit { path: String, permits: usize },
    ReleasePermit,
    Put { path: String, value: String },
    Take { path: String },
    Claim { path: String, count: u32 },
    Ack,
    GiveBack,
    OncePer { path: String, count: u64 },
    Serve { path: String, value: String },
    Watch { path: String },
    Events { until: String },
    Cache { path: String },
    CachedGet { path: String },
    Ephemeral { path: String, value: String },
    Campaign { path: String, value: String },
    Resign,
    Observe { path: String, value: String },
    Register { service: String, id: String, instance: Instance },
    Deregister,
    Instances { service: String, count: usize },
}

/// What earlier requests have created.
#[derive(Default)]
struct Driver {
    lock: Option<Lock>,
    permit: Option<Permit>,
    delivery: Option<Delivery>,
    watch: Option<Watch>,
    cache: Option<Cache>,
    ephemeral: Option<EphemeralNode>,
    leadership: Option<Leadership>,
    registration: Option<Registration>,
}

// The session runs on the worker thread, so this one may block on its input.
#[tokio::main(worker_threads = 1)]
async fn main() -> Result<()> {
    let mut lines = std::io::stdin().lines();
    let client = connect(serde_json::from_str(&lines.next().ok_or("no request")??)?).await?;
    println!("{{}}");
    let mut driver = Driver::default();
    for line in lines {
        let reply = driver.perform(&client, serde_json::from_str(&line?)?).await;
        println!("{}", reply.unwrap_or_else(|error| describe(&*error)));
    }
    client.close().await;
    Ok(())
}

async fn connect(request: Connect) -> Result<Client> {
    let builder = Client::builder()
        .addresses(request.addresses)
        .name(format!("scenario driver (pid {})", std::process::id()))
        .tls_ca(request.ca_file)
        .tls_cert(&request.cert_file, &request.cert_file)
        .lease(Duration::from_millis(request.lease_ms))
        .deadline(Duration::from_secs(60));
    let builder = match &*request.bug {
        "" => builder,
        "frozen-cache-clock" => builder.cache_clock(|| Duration::ZERO),
        other => return Err(format!("unknown bug {other:?}").into()),
    };
    Ok(builder.connect().await?)
}

fn describe(error: &(dyn std::error::Error + 'static)) -> Value {
    let of_client = error.downcast_ref::<Error>();
    json!({
        "error": error.to_string(),
        "session_expired": of_client.is_some_and(|error| error.code() == Code::SessionExpired),
        "may_have_happened": of_client.is_some_and(Error::may_have_been_done),
    })
}

impl Driver {
    async fn perform(&mut self, client: &Client, request: Request) -> Result<Value> {
        let mut reply = json!({});
        match request {
            Request::Session => reply["session"] = json!(client.session().map_or(0, |info| info.session)),
            Request::Increment { path, workers, each } => {
                let workers = (0..workers).map(|_| increment(client, &path, each));
                reply["values"] = json!(try_join_all(workers).await?.concat());
            }
            Request::Lock { path } => {
                reply["sequencer"] = json!(self.lock.insert(client.lock(path).parents().await?).sequencer());
            }
            Request::Held => reply["held"] = json!(self.lock.as_ref().ok_or("no lock")?.is_held()),
            Request::FencedSet { path, value } => {
                let guard = Guard::held(self.lock.as_ref().ok_or("no lock")?.sequencer());
                let outcome = client.txn().when([guard]).then([TxnOp::set(path, value)]).commit().await?;
                reply["held"] = json!(outcome.held);
            }
            Request::Unlock => self.lock.take().ok_or("no lock")?.release().await?,
            Request::Lost => {
                let lock = self.lock.as_ref().ok_or("no lock")?;
                lock.lost().await;
                reply["reason"] = json!(lock.handle().client().expiry_reason());
            }
            Request::AcquirePermit { path, permits } => {
                let permit = client.semaphore(path, permits)?.acquire().await?;
                reply["sequencer"] = json!(self.permit.insert(permit).sequencer());
            }
            Request::TryPermit { path, permits } => {
                reply["acquired"] = json!(try_permit(client, &path, permits).await?)
            }
            Request::ReleasePermit => self.permit.take().ok_or("no permit")?.release().await?,
            Request::Put { path, value } => reply["number"] = json!(client.queue(path).put(value).await?),
            Request::Take { path } => {
                let item = client.queue(path).take().await?;
                reply = json!({ "number": item.number, "value": str::from_utf8(&item.contents)? });
            }
            Request::Claim { path, count } => {
                let it = self.delivery.insert(client.work_queue(path).max_attempts(count).take().await?);
                reply = json!({ "attempt": it.attempt, "value": str::from_utf8(&it.contents)? });
            }
            Request::Ack => self.delivery.take().ok_or("no item")?.ack().await?,
            Request::GiveBack => self.delivery.take().ok_or("no item")?.give_back().await,
            Request::OncePer { path, count } => {
                let run = client.lock(path).parents().once_per(Duration::from_secs(count)).await?;
                reply["started"] = json!(run.is_some());
                try_join_all(run.map(Lock::release)).await?;
            }
            Request::Serve { path, value } => {
                let journal = || File::options().append(true).open(&value);
                tokio::spawn(count_under_lock(client.clone(), path.clone(), journal()?));
                tokio::spawn(lead(client.clone(), path, journal()?));
            }
            Request::Watch { path } => self.watch = Some(client.watch(path).subtree().buffer(1_000).await?),
            Request::Events { until } => {
                reply["events"] = events(self.watch.as_mut().ok_or("no watch")?, &until).await?;
            }
            Request::Cache { path } => self.cache = Some(client.cache(path).await?),
            Request::CachedGet { path } => {
                let file = self.cache.as_ref().ok_or("no cache")?.get(&path).await?;
                reply["value"] = json!(str::from_utf8(&file.contents)?);
            }
            Request::Ephemeral { path, value } => {
                self.ephemeral = Some(client.ephemeral_node(path, value).await?)
            }
            Request::Campaign { path, value } => {
                let leadership = client.election(path).campaign(value).await?;
                reply["term"] = json!(self.leadership.insert(leadership).term());
            }
            Request::Resign => self.leadership.take().ok_or("no leadership")?.resign().await?,
            Request::Observe { path, value } => reply["term"] = json!(observe(client, &path, &value).await?),
            Request::Register { service, id, instance } => {
                self.registration = Some(client.registry().register(&service, &id, instance).await?);
            }
            Request::Deregister => self.registration.take().ok_or("no registration")?.deregister().await,
            Request::Instances { service, count } => {
                reply["instances"] = instances(client, &service, count).await?
            }
        }
        Ok(reply)
    }
}

async fn increment(client: &Client, path: &str, times: usize) -> Result<Vec<i64>> {
    let mut values = Vec::new();
    for _ in 0..times {
        values.push(client.counter(path).increment(1).await?);
    }
    Ok(values)
}

type Served = std::result::Result<(), Box<dyn std::error::Error + Send + Sync>>;

async fn count_under_lock(client: Client, path: String, mut journal: File) -> Served {
    loop {
        let _lock = client.lock(format!("{path}/lock")).parents().await?;
        journal.write_all(b"lock begin rust\n")?;
        sleep(Duration::from_millis(50)).await;
        let value = client.counter(format!("{path}/counter")).increment(1).await?;
        journal.write_all(format!("lock end {value}\n").as_bytes())?;
    }
}

async fn lead(client: Client, path: String, mut journal: File) -> Served {
    let leadership = client.election(format!("{path}/leader")).campaign("rust").await?;
    journal.write_all(b"lead begin rust\n")?;
    leadership.lost().await;
    sleep(Duration::from_millis(500)).await;
    Ok(journal.write_all(b"lead end\n")?)
}

async fn try_permit(client: &Client, path: &str, permits: usize) -> Result<bool> {
    let Some(permit) = client.semaphore(path, permits)?.try_acquire().await? else { return Ok(false) };
    permit.release().await?;
    Ok(true)
}

async fn events(watch: &mut Watch, until: &str) -> Result<Value> {
    let mut events = Vec::new();
    while let WatchEvent::Happened(event) = watch.next().await? {
        events.push(json!({ "revision": event.revision, "path": event.path }));
        if event.path == until {
            return Ok(events.into());
        }
    }
    Err("the watch has a gap".into())
}

async fn observe(client: &Client, path: &str, value: &str) -> Result<u64> {
    let mut observer = client.election(path).observe().await?;
    loop {
        if let Some(leader) = observer.next().await?.filter(|leader| leader.value == value) {
            return Ok(leader.term);
        }
    }
}

async fn instances(client: &Client, service: &str, count: usize) -> Result<Value> {
    let mut follower = client.registry().follow(service).await?;
    let mut snapshot = follower.snapshot();
    while snapshot.instances(service).count() != count {
        snapshot = follower.changed().await.ok_or("the client is closed")?;
    }
    Ok(json!(BTreeMap::from_iter(snapshot.instances(service).map(|one| (&one.id, &one.instance)))))
}
