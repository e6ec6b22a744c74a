//! `bramah run`: runs a command as an instance of a service.

use std::convert::Infallible;
use std::net::UdpSocket;
use std::time::Duration;

use bramah_client::discovery::{Check, Health, Instance, Registration, RegistrationState, is_name, probe};
use bramah_client::{Client, ClientBuilder, Code, Error, SessionEvent};
use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout};

use super::lock::after;
use crate::cli::{RunServiceArgs, Shared};
use crate::command::helpers::connect::{host_name, long_builder};
use crate::command::helpers::job;
use crate::command::helpers::job::{Ended, Job, Signals, asked_to_end};
use crate::output::Failure;

/// Interval of health checks until the first one passes.
const FIRST_CHECKS: Duration = Duration::from_millis(100);
/// How long the cell gets to refuse the credentials before the command starts without it.
const CELL_FIRST: Duration = Duration::from_secs(1);
/// Most commands need a moment before their check passes. After this time, a failing one is reported.
const REPORT_CHECK_AFTER: Duration = Duration::from_secs(2);
/// Before the command is asked to end, its instance is deregistered, unless that takes longer than this.
const DEREGISTERING: Duration = Duration::from_secs(2);

/// How much of a long host name is in the default id. With the checksum and the port, the id has the maximum
/// length.
const MAX_HOST_BYTES: usize = 48;

/// Runs `bramah run`.
pub async fn run(shared: &Shared, args: RunServiceArgs) -> Result<(), Failure> {
    let mut signals = Signals::install()?;
    let done = serve(shared, &args, &mut signals).await;
    job::finish(&mut signals, done, shared.is_json(), args.run.failure_code)
}

async fn serve(shared: &Shared, args: &RunServiceArgs, signals: &mut Signals) -> Result<(), Failure> {
    let address = args.address.clone().map_or_else(|| own_address(shared), Ok)?;
    let instance = args.instance.at(address);
    instance.validate().map_err(|invalid| Failure::usage(invalid.to_string()))?;
    let id = args.id.clone().map_or_else(|| default_id(&host_name(), args.instance.port), Ok)?;
    job::check(&args.run.command_line)?;
    let builder = long_builder(shared, "bramah run").lease(args.lease);
    let connecting = timeout(CELL_FIRST, builder.clone().connect());
    let client = match signals.unless_asked_to_end(connecting).await.ok_or_else(asked_to_end)? {
        Ok(Err(error)) if error.code() == Code::InvalidArgument => {
            return Err(Failure::usage(error.to_string()));
        }
        Ok(Err(error)) if !error.is_retryable() => return Err(error.into()),
        connected => connected.ok().and_then(Result::ok),
    };
    let service = Service {
        builder,
        client: OnceCell::new_with(client),
        name: &args.service,
        id: &id,
        instance,
        registered: Mutex::default(),
    };
    let ended = service.run(args, signals).await;
    service.deregister().await;
    if let Some(client) = service.client.into_inner() {
        client.close().await;
    }
    after(ended?, &format!("the registration {}/{id}", args.service))
}

/// The address from which this host reaches the cell. Nothing is sent.
fn own_address(shared: &Shared) -> Result<String, Failure> {
    let towards = |cell: &String| {
        let socket = UdpSocket::bind("[::]:0").or_else(|_| UdpSocket::bind("0.0.0.0:0")).ok()?;
        socket.connect(&**cell).ok()?;
        Some(socket.local_addr().ok()?.ip())
    };
    let found = shared.addresses.iter().find_map(towards);
    let unknown = || Failure::usage("the address of this host cannot be determined; set it with --address");
    Ok(found
        .map(|address| address.to_canonical())
        .filter(|address| !address.is_unspecified())
        .ok_or_else(unknown)?
        .to_string())
}

/// The id is the same after a restart, so that the instance replaces its old registration.
fn default_id(host: &str, port: u16) -> Result<String, Failure> {
    let plain = |one: char| if one.is_ascii_alphanumeric() { one } else { '-' };
    let name: String = host.to_ascii_lowercase().chars().map(plain).collect();
    let name = name.trim_matches('-');
    let whole = format!("{name}-{port}");
    // The distinguishing part of a long host name may be anywhere, so the checksum covers all of it.
    let short =
        format!("{}-{:08x}-{port}", name[..name.len().min(MAX_HOST_BYTES)].trim_matches('-'), sum(host));
    [whole, short]
        .into_iter()
        .find(|id| is_name(id))
        .ok_or_else(|| Failure::usage("the host name is not a valid instance name; set one with --id"))
}

/// FNV-1a with 32 bits, which must be the same in all versions.
fn sum(text: &str) -> u32 {
    text.bytes().fold(0x811c_9dc5, |sum, byte| (sum ^ u32::from(byte)).wrapping_mul(0x0100_0193))
}

struct Service<'a> {
    builder: ClientBuilder,
    client: OnceCell<Client>,
    name: &'a str,
    id: &'a str,
    instance: Instance,
    registered: Mutex<Option<Registration>>,
}

impl Service<'_> {
    async fn run(&self, args: &RunServiceArgs, signals: &mut Signals) -> Result<Ended, Failure> {
        let environment = [("BRAMAH_SERVICE", self.name.to_owned()), ("BRAMAH_INSTANCE", self.id.to_owned())];
        // First the instance gets no more calls, then the command ends.
        let first = async {
            let _ = timeout(DEREGISTERING, self.deregister()).await;
        };
        let job = Job {
            command_line: &args.run.command_line,
            environment: &environment,
            grace: args.run.grace,
            session: None,
            shutdown_delay: args.shutdown_delay,
            is_reaction: false,
        };
        tokio::select! {
            ended = job.run(signals, self.stay(), first) => ended,
            never = self.report_expiries() => match never {},
        }
    }

    async fn client(&self) -> Result<&Client, Error> {
        self.client.get_or_try_init(|| self.builder.clone().connect()).await
    }

    async fn report_expiries(&self) -> Infallible {
        let mut events = loop {
            match self.client.get() {
                Some(client) => break client.session_events(),
                None => tokio::time::sleep(FIRST_CHECKS).await,
            }
        };
        while let Some(event) = events.next().await {
            if let SessionEvent::Expired { session, reason, .. } = event {
                self.say(&format!("lost session {session}: {reason}"));
            }
        }
        std::future::pending().await
    }

    /// Registers the instance when the first check passes, and keeps it registered. Returns only if the cell
    /// refuses the registration.
    async fn stay(&self) -> String {
        if let Some(check) = &self.instance.check {
            self.until_well(check).await;
        }
        let registration = match self.register().await {
            Ok(registration) => registration,
            Err(error) => return error.to_string(),
        };
        self.say(&format!("registered at {}", self.instance.authority()));
        if let Some(check) = &self.instance.check {
            registration.run_checks(check.clone());
        }
        let mut states = registration.states();
        *self.registered.lock() = Some(registration);
        loop {
            if states.changed().await.is_err() {
                return std::future::pending().await;
            }
            let state = states.borrow_and_update().clone();
            match state {
                RegistrationState::Registered { session } => {
                    self.say(&format!("registered in session {session}"))
                }
                RegistrationState::Away { error } => {
                    self.say(&format!("cannot be registered now; trying again: {error}"))
                }
                RegistrationState::Removed => {
                    self.say("was deregistered by another client; the command keeps running without a registration")
                }
                RegistrationState::Replaced => {
                    self.say("was replaced by another process with the same id; the command keeps running without a registration")
                }
                RegistrationState::Refused { error } => return error.to_string(),
                _ => {}
            }
        }
    }

    async fn until_well(&self, check: &Check) {
        let pause = check.interval().min(FIRST_CHECKS);
        let mut report_at = Some(Instant::now() + REPORT_CHECK_AFTER);
        loop {
            let observed = probe(&self.instance, check).await;
            if observed.health != Health::Critical {
                return;
            }
            if report_at.take_if(|at| Instant::now() >= *at).is_some() {
                self.say(&format!("is not registered yet, because its check fails: {}", observed.note));
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// Tries until the cell accepts or refuses the registration.
    async fn register(&self) -> Result<Registration, Error> {
        loop {
            let registering = async {
                self.client().await?.registry().register(self.name, self.id, self.instance.clone()).await
            };
            match registering.await {
                Err(error) if error.is_retryable() => {
                    self.say(&format!("is not registered yet; trying again: {error}"));
                    tokio::time::sleep(FIRST_CHECKS).await;
                }
                done => return done,
            }
        }
    }

    async fn deregister(&self) {
        let registration = self.registered.lock().take();
        if let Some(registration) = registration {
            registration.deregister().await;
            self.say("deregistered");
        }
    }

    /// Prints to standard error, because standard output belongs to the command.
    fn say(&self, what: &str) {
        eprintln!("bramah run: {}/{} {what}", self.name, self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Hosts with long names that differ at the end, as those of pods do, or at the beginning have ids of their own.
    #[test]
    fn each_host_has_an_id_of_its_own() {
        let id = |host: &str| default_id(host, 65_535).expect("a name");
        assert_eq!(id("Web_1.example"), "web-1-example-65535");
        assert_eq!(id(&"a".repeat(57)), format!("{}-65535", "a".repeat(57)));
        let long = "payments-notification-dispatcher-worker-of-the-night-7d9f8c6b5d";
        let hosts =
            [format!("{long}-x2x9k"), format!("{long}-qq7lm"), format!("a-{long}"), format!("b-{long}")];
        let ids: std::collections::BTreeSet<String> = hosts.iter().map(|host| id(host)).collect();
        assert_eq!(ids.len(), hosts.len(), "{ids:?}");
        assert_eq!(id(&hosts[0]), "payments-notification-dispatcher-worker-of-the-n-b329e330-65535");
        assert!(default_id("…", 80).is_err());
    }
}
