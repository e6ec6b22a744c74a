//! `bramah demo --services`: sends requests through the proxy by the name of a service, while its servers
//! start, slow down, die and leave.

mod callers;
mod instance;

use std::time::Duration;

use bramah_client::Client;
use bramah_proxy::{Chosen, Followed, PolicyKind, Proxy, Settings};
use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget, ProgressStyle};
use serde_json::{Value, json};

use super::cell::LocalCell;
use crate::cli::{DemoArgs, Shared};
use crate::command::helpers::process::Signals;
use crate::output::{Failure, Printer};
use callers::{CallCounts, Callers};
use instance::HttpInstance;

/// The name of the service.
const SERVICE: &str = "shop";
/// How long the slow server takes for an answer.
const SLOW: Duration = Duration::from_millis(30);
/// Interval for drawing the shares.
const DRAW_EVERY: Duration = Duration::from_millis(200);
/// How long a replaced proxy may take to finish its requests.
const DRAIN: Duration = Duration::from_secs(5);

/// Runs the demo, and prints its report.
pub(super) async fn run(shared: &Shared, args: &DemoArgs) -> Result<(), Failure> {
    let mut signals = Signals::install()?;
    tokio::select! {
        result = demo(shared, args) => result,
        () = signals.next() => Err(Failure::refused("interrupted; the replicas were stopped and their data was removed")),
    }
}

async fn demo(shared: &Shared, args: &DemoArgs) -> Result<(), Failure> {
    let executable = std::env::current_exe()
        .map_err(|error| Failure::refused(format!("cannot find the `bramah` executable: {error}")))?;
    let display = Display::new(shared.is_json());
    display.say("starting three replicas on this machine");
    let cell = LocalCell::start(&executable, false, args.tls).await?;
    let client = cell.client().addresses(cell.addresses()).name("bramah demo").connect().await?;
    let mut demo = ServiceDemo::begin(client, args).await?;
    let mut steps = Vec::new();
    for step in Step::ALL {
        demo.change(step).await?;
        display.say(step.title());
        steps.push((step, demo.play(Duration::from_secs_f64(args.act_seconds), &display).await));
    }
    display.end();
    demo.end().await;
    let failed: u64 = steps.iter().map(|(_, counts)| counts.failed).sum();
    let told: Vec<Value> = steps.iter().map(|(step, counts)| counts.to_json(step.title())).collect();
    let text: Vec<String> = steps.iter().map(|(step, counts)| counts.to_text(step.title())).collect();
    let verdict = match failed {
        0 => "No request failed.".to_owned(),
        failed => format!("{failed} requests FAILED."),
    };
    let answer = json!({ "acts": told, "failed": failed });
    Printer { json: shared.is_json() }.answer(format!("{}\n{verdict}", text.join("\n")), answer)?;
    match failed {
        0 => Ok(()),
        _ => Err(Failure::refused("requests failed although another instance could have answered them")),
    }
}

/// The steps of the demo.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Even,
    Comes,
    Slow,
    Switched,
    Killed,
    Leaves,
}

impl Step {
    const ALL: [Step; 6] = [Step::Even, Step::Comes, Step::Slow, Step::Switched, Step::Killed, Step::Leaves];

    fn title(self) -> &'static str {
        match self {
            Step::Even => "three servers, each in turn",
            Step::Comes => "a fourth server is registered",
            Step::Slow => "shop-2 becomes slow: 30 ms per answer",
            Step::Switched => "the policy changes to least request",
            Step::Killed => "shop-1 dies: it is still registered, but does not answer",
            Step::Leaves => "shop-1's lease has run out, and shop-3 deregisters and stops",
        }
    }
}

/// The servers, the proxy and the callers.
struct ServiceDemo {
    client: Client,
    servers: Vec<HttpInstance>,
    proxy: Proxy,
    /// It must exist as long as the proxy.
    followed: Followed,
    callers: Callers,
}

impl ServiceDemo {
    async fn begin(client: Client, args: &DemoArgs) -> Result<Self, Failure> {
        let mut servers = Vec::new();
        for number in 1..=3 {
            servers.push(HttpInstance::open(&client, SERVICE, number).await?);
        }
        let (proxy, followed) = proxy(&client, PolicyKind::RoundRobin).await?;
        let callers = Callers::start(proxy.address(), args.workers);
        Ok(Self { client, servers, proxy, followed, callers })
    }

    async fn change(&mut self, step: Step) -> Result<(), Failure> {
        match step {
            Step::Even => {}
            Step::Comes => self.servers.push(HttpInstance::open(&self.client, SERVICE, 4).await?),
            Step::Slow => self.server("shop-2").delay(SLOW),
            Step::Switched => {
                let (proxy, followed) = proxy(&self.client, PolicyKind::LeastRequest).await?;
                self.callers.use_proxy(proxy.address());
                let before = std::mem::replace(&mut self.proxy, proxy);
                before.stop(DRAIN).await;
                self.followed = followed;
            }
            Step::Killed => self.server("shop-1").die(),
            Step::Leaves => {
                for name in ["shop-1", "shop-3"] {
                    let at = self.servers.iter().position(|server| server.name() == name);
                    if let Some(at) = at {
                        self.servers.remove(at).leave().await;
                    }
                }
            }
        }
        Ok(())
    }

    fn server(&self, name: &str) -> &HttpInstance {
        self.servers
            .iter()
            .find(|server| server.name() == name)
            .unwrap_or_else(|| unreachable!("the server {name} exists"))
    }

    /// Continues for some time, and draws the shares meanwhile.
    async fn play(&self, length: Duration, display: &Display) -> CallCounts {
        drop(self.callers.take());
        let mut all = CallCounts::default();
        let end = tokio::time::Instant::now() + length;
        while tokio::time::Instant::now() < end {
            tokio::time::sleep(DRAW_EVERY).await;
            let counts = self.callers.take();
            display.draw(&counts);
            all.add(counts);
        }
        all
    }

    async fn end(self) {
        self.callers.stop().await;
        self.proxy.stop(DRAIN).await;
        for server in self.servers {
            server.leave().await;
        }
        drop(self.followed);
        self.client.close().await;
    }
}

/// Starts a proxy that follows the service.
async fn proxy(client: &Client, policy: PolicyKind) -> Result<(Proxy, Followed), Failure> {
    let follower = client.registry().follow(SERVICE).await?;
    let (followed, told) = Followed::start(follower, Chosen { service: SERVICE.to_owned(), tag: None }).await;
    let settings = Settings { policy, seed: rand::random(), ..Settings::default() };
    Ok((Proxy::start(settings, told).await?, followed))
}

/// The share of each server, drawn on standard error.
struct Display {
    all: MultiProgress,
    bars: Vec<(String, ProgressBar)>,
    quiet: bool,
}

impl Display {
    fn new(quiet: bool) -> Self {
        let target = if quiet { ProgressDrawTarget::hidden() } else { ProgressDrawTarget::stderr() };
        let all = MultiProgress::with_draw_target(target);
        let style = ProgressStyle::with_template("  {prefix:7} {bar:40} {msg}");
        let bar = |number: u32| {
            let name = format!("{SERVICE}-{number}");
            let bar = all.add(ProgressBar::new(100));
            if let Ok(style) = &style {
                bar.set_style(style.clone());
            }
            bar.set_prefix(name.clone());
            (name, bar)
        };
        let bars = (1..=4).map(bar).collect();
        Self { all, bars, quiet }
    }

    fn say(&self, what: &str) {
        if self.quiet {
            return;
        }
        // Without a terminal, nothing is drawn.
        if self.all.is_hidden() || self.all.println(what).is_err() {
            eprintln!("{what}");
        }
    }

    fn draw(&self, counts: &CallCounts) {
        for (name, bar) in &self.bars {
            let share = counts.share(name);
            bar.set_position((share * 100.0).round() as u64);
            bar.set_message(format!("{:.0} % of {:.0} per second", share * 100.0, counts.rate(DRAW_EVERY)));
        }
    }

    fn end(&self) {
        self.bars.iter().for_each(|(_, bar)| bar.finish_and_clear());
    }
}
