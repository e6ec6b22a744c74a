//! Registers a service instance, follows the service, and calls it by name. Run it with
//! `cargo run --example services`.
//!
//! With `--measure`, it prints how long registrations and removals take to reach a registry follower that is
//! connected to another replica of a three-replica cell.

use std::time::{Duration, Instant};

use bramah_client::discovery::grpc_health::HealthCheckRequest;
use bramah_client::discovery::grpc_health::health_client::HealthClient;
use bramah_client::discovery::{CallSettings, Follower, Instance, Snapshot};
use bramah_client::{Client, Route};
use bramah_server::TestCell;

/// Number of measurements.
const TIMES: usize = 1_000;
/// Timeout of each step.
const LIMIT: Duration = Duration::from_secs(30);

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let cell = TestCell::start(3).await?;
    let addresses = cell.addresses();
    let client = Client::builder().addresses(addresses.clone()).route(Route::Fixed(0)).connect().await?;
    match std::env::args().nth(1).as_deref() {
        Some("--measure") => measure(&client, addresses).await?,
        _ => show(&client).await?,
    }
    client.close().await;
    cell.stop().await;
    Ok(())
}

async fn show(client: &Client) -> Result<(), Box<dyn std::error::Error>> {
    let registry = client.registry();
    let here = registry.register("web", "web-1", Instance::new("10.0.0.7", 8080)).await?;
    let follower = registry.follow("web").await?;
    for registered in follower.snapshot().instances("web") {
        println!("{} is at {}", registered.id, registered.instance.authority());
    }
    here.deregister().await;
    let channel = registry.grpc("carts", CallSettings::default()).await?;
    let mut carts = HealthClient::new(channel);
    if let Err(status) = carts.check(HealthCheckRequest::default()).await {
        println!("{}", status.message());
    }

    let web = registry.http("web", CallSettings::default()).await?;
    let request = http::Request::get("http://web/greeting").body(String::new())?;
    match web.send(request).await {
        Ok(response) => println!("{}", response.status()),
        Err(error) => println!("{error}; it may have been done: {}", error.may_have_been_done()),
    }
    Ok(())
}

async fn measure(client: &Client, addresses: Vec<String>) -> Result<(), Box<dyn std::error::Error>> {
    let elsewhere = Client::builder().addresses(addresses).route(Route::Fixed(1)).connect().await?;
    let mut follower = elsewhere.registry().follow("web").await?;
    let mut came = Vec::new();
    let mut went = Vec::new();
    for number in 0..TIMES {
        let id = format!("i-{number}");
        let begun = Instant::now();
        let registration = client.registry().register("web", &id, Instance::new("10.0.0.7", 8080)).await?;
        until(&mut follower, |known| known.get("web", &id).is_some()).await?;
        came.push(begun.elapsed());
        let begun = Instant::now();
        let gone = until(&mut follower, |known| known.get("web", &id).is_none());
        let ((), gone) = tokio::join!(registration.deregister(), gone);
        gone?;
        went.push(begun.elapsed());
    }
    println!("from the call to the follower's snapshot, {TIMES} times:");
    for (what, mut times) in [("registered", came), ("removed", went)] {
        times.sort();
        let at = |part: f64| times[((TIMES as f64 * part) as usize).min(TIMES - 1)].as_secs_f64() * 1e3;
        println!("{what:12} p50 {:.2} ms  p99 {:.2} ms  max {:.2} ms", at(0.5), at(0.99), at(1.0));
    }
    elsewhere.close().await;
    Ok(())
}

async fn until(follower: &mut Follower, known: impl Fn(&Snapshot) -> bool) -> Result<(), String> {
    let waiting = async {
        let mut snapshot = follower.snapshot();
        while !known(&snapshot) {
            snapshot = follower.changed().await.ok_or("the client was closed")?;
        }
        Ok(())
    };
    tokio::time::timeout(LIMIT, waiting).await.map_err(|_| "not within 30 s")?
}
