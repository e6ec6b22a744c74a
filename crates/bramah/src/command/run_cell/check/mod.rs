//! `bramah check`: looks at the machine, the settings and the other replicas, before a replica starts and
//! beside it while it runs. It changes nothing, and takes a few seconds at most.

mod finding;
mod blocking;
mod backups;
mod disk;
mod process;
mod clock;
mod certificates;
mod members;
mod ports;
mod cell;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use bramah_client::tls::member_name;
use bramah_client::{ClientBuilder, ReplicaStatus};
use bramah_server::internal::TokenKeys;
use bramah_server::internal::shared_settings;
use bramah_server::probe::PeerProbe;
use bramah_server::{TokenKey, Tuning};

use self::finding::{Finding, Verdict};
use self::members::{Answer, Asking, Member};
use crate::cli::{ClientTls, ServerArgs, Shared};
use crate::command::helpers::connect::plain_builder;
use crate::command::secure::cert::DAY;
use crate::output::{Failure, Printer};
use crate::settings::{MemberAddresses, SettingError, Settings, source};

/// How long a replica may take for a single answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);

/// Checks everything at the same time, and prints what was found. Fails if a check does.
pub async fn run(shared: &Shared, args: ServerArgs) -> Result<(), Failure> {
    let (mut settings, certificates) = read(args).map_err(|error| Failure::usage(error.to_string()))?;
    let copy = settings.clone();
    let findings = match blocking::run(move || read_keys(&copy, certificates)).await {
        Some(Keys { peers, token, shared_settings, of_settings, of_certificates }) => {
            settings.options.shared_settings = shared_settings;
            let clients = identified(clients(&shared.tls, &settings), shared, &settings, token);
            let limit = shared.timeout.min(ANSWER_LIMIT);
            let asking = Asking { clients, peers, limit };
            [of_settings, findings(&settings, &asking).await, of_certificates].concat()
        }
        None => vec![hangs("settings", "a key or certificate file")],
    };
    Printer { json: shared.is_json() }.answer(finding::text(&findings), finding::as_json(&findings))?;
    match findings.iter().any(|finding| finding.verdict == Verdict::Fail) {
        true => Err(Failure::said()),
        false => Ok(()),
    }
}

/// How to connect to the ports for clients. Without flags for TLS, the settings of this replica say it: the others have
/// similar ones.
fn clients(flags: &ClientTls, settings: &Settings) -> ClientBuilder {
    let builder = plain_builder(flags);
    let options = &settings.options;
    let has_flags = flags.https || flags.ca_file.as_ref().is_some_and(|file| !file.as_os_str().is_empty());
    let Some(tls) = &options.clients_tls else { return builder };
    if has_flags || options.accept_plain_text {
        return builder;
    }
    // All replicas show a certificate with this name, at any address, unless that for clients is another one.
    match &options.peers_tls {
        Some(peers) if peers.certificate == tls.certificate => {
            let name = options.member_name.clone();
            let builder = builder.tls_name(name.unwrap_or_else(|| member_name(&settings.cell)));
            match &peers.authorities {
                Some(authorities) => builder.tls_ca(authorities),
                None => builder.tls(),
            }
        }
        _ => builder.tls(),
    }
}

/// Adds the proof that a replica with `require_identity` asks for. Without flags, it comes from this replica's own keys.
fn identified(
    builder: ClientBuilder,
    shared: &Shared,
    settings: &Settings,
    token: Option<String>,
) -> ClientBuilder {
    let is_given = |file: &&PathBuf| !file.as_os_str().is_empty();
    if let Some(file) = shared.token_file.as_ref().filter(is_given) {
        return builder.token_file(file);
    }
    if shared.tls.cert_file.as_ref().filter(is_given).is_some() {
        return builder;
    }
    let options = &settings.options;
    match (&options.peers_tls, &options.clients_tls, token) {
        (Some(peers), Some(clients), _)
            if peers.authorities == clients.authorities && !options.accept_plain_text =>
        {
            builder.tls_cert(&peers.certificate.certificates, &peers.certificate.key)
        }
        (.., Some(token)) => builder.token(token),
        (.., None) => builder,
    }
}

/// A token whose principal has been given nothing. It lasts for more than a week, so that the status does not report it as one
/// that expires soon. Blocks.
fn own_token(settings: &Settings) -> Option<String> {
    let in_folder = || {
        settings
            .options
            .token_keys
            .as_ref()?
            .read_dir()
            .ok()?
            .find_map(|entry| TokenKey::read(&entry.ok()?.path()).ok())
    };
    let key =
        settings.token_key_file.as_deref().and_then(|file| TokenKey::read(file).ok()).or_else(in_folder)?;
    key.create("bramah check", Some(crate::command::secure::token::expires(10 * DAY).ok()?)).ok()
}

/// The settings as `bramah server` reads them, and the files for TLS that they name.
fn read(args: ServerArgs) -> Result<(Settings, Vec<PathBuf>), SettingError> {
    let environment = source::environment(std::env::vars_os())?;
    let values = source::collect(args.config.as_deref(), environment, args.flags)?;
    let certificates = certificates::files(&values);
    Ok((Settings::from_values(values)?, certificates))
}

/// What depends on the files with keys and certificates.
struct Keys {
    peers: Option<PeerProbe>,
    token: Option<String>,
    shared_settings: BTreeMap<String, String>,
    of_settings: Vec<Finding>,
    of_certificates: Vec<Finding>,
}

/// Blocks.
fn read_keys(settings: &Settings, mut files: Vec<PathBuf>) -> Keys {
    let peers = PeerProbe::new(&settings.options, &settings.cell, settings.replica);
    files.retain(|file| certificates::contains_certificate(file));
    let mut of_certificates: Vec<Finding> = certificates::findings(&files);
    match &peers {
        Ok(_) => of_certificates.extend(certificates::refusals(settings)),
        Err(error) => of_certificates.push(Finding::fail("tls", error.to_string(), "")),
    }
    Keys {
        peers: peers.ok(),
        token: own_token(settings),
        shared_settings: shared_settings(&settings.options, settings.token_key_file.as_deref()),
        of_settings: of_settings(settings),
        of_certificates,
    }
}

fn hangs(check: &'static str, what: &str) -> Finding {
    let found = format!("{what} did not answer within {:?}", blocking::LIMIT);
    Finding::fail(check, found, "check the kernel log for disk errors")
}

async fn findings(settings: &Settings, asking: &Asking) -> Vec<Finding> {
    let limit = asking.limit;
    let own = match ports::local_address(&settings.clients_listen, limit).await {
        Some(address) => Some(members::ask_status(&asking.clients, &address.to_string(), limit).await),
        None => None,
    };
    let copy = settings.clone();
    let data = settings.data.clone();
    let ports = async {
        let process = blocking::run(move || process::user_of(&data)).await.flatten();
        (process, ports::findings(settings, process, own.as_ref(), limit).await)
    };
    let (disk, backups, others, entrances, synchronised, (process, ports)) = tokio::join!(
        blocking::run(move || disk::measure(&copy)),
        backups::finding(settings),
        members::ask_all(settings, known_members(settings, own.as_ref()), asking),
        members::ask_entrances(settings, asking),
        clock::is_synchronised(),
        ports,
    );
    let own = own.as_ref().and_then(|own| own.as_ref().ok()).filter(|own| is_own(settings, &own.status));
    let answers: Vec<&Answer> = others.iter().filter_map(answer).chain(own).collect();
    let statuses: Vec<&ReplicaStatus> = answers.iter().map(|answer| &answer.status).collect();
    let of_cell = statuses.iter().map(|status| status.snapshot_bytes).max().unwrap_or(0);
    let snapshot_bytes = disk.as_ref().map_or(0, |disk| disk.snapshot_bytes).max(of_cell);

    let mut findings = match &disk {
        Some(disk) => disk.findings(settings, snapshot_bytes),
        None => vec![hangs("disk sync", &format!("the disk of {}", settings.data.display()))],
    };
    findings.extend(backups);
    // A replica that is started from here does the same.
    crate::command::helpers::process::raise_open_files_limit();
    findings.extend(process::limits(process).findings(settings, process.is_some(), snapshot_bytes));
    findings.push(clock::finding(synchronised, furthest_clock(&answers)));
    findings.extend(ports);
    findings.extend(entrances);
    findings.extend(others.iter().flat_map(Member::findings));
    findings.push(cell::elections(slowest(&others)));
    findings.push(cell::versions(settings, Tuning::default().newest_version, &statuses));
    findings.extend(cell::settings(settings, &statuses));
    findings.extend(cell::warnings(settings, &statuses));
    findings
}

/// The cell stores changes of the members, and the settings may be old.
fn known_members(settings: &Settings, own: Option<&Result<Answer, String>>) -> Vec<MemberAddresses> {
    match own {
        Some(Ok(own)) if is_own(settings, &own.status) && !own.status.members.is_empty() => {
            let member = |member: &bramah_client::Member| MemberAddresses {
                id: member.replica,
                peers: member.peer_address.clone(),
                clients: member.client_address.clone(),
            };
            own.status.members.iter().map(member).collect()
        }
        _ => settings.members.clone(),
    }
}

fn is_own(settings: &Settings, status: &ReplicaStatus) -> bool {
    (status.cell.as_str(), status.replica) == (settings.cell.as_str(), settings.replica)
}

fn answer(member: &Member) -> Option<&Answer> {
    member.answer.as_ref()?.as_ref().ok()
}

fn slowest(others: &[Member]) -> Option<(Duration, u64)> {
    let round_trips =
        others.iter().filter_map(|member| Some((*member.round_trip.as_ref().ok()?, member.addresses.id)));
    round_trips.max()
}

fn furthest_clock(answers: &[&Answer]) -> Option<(Duration, u64)> {
    answers.iter().filter_map(|answer| Some((answer.clock_apart?, answer.status.replica))).max()
}

/// What the settings say by themselves, and the key for tokens.
fn of_settings(settings: &Settings) -> Vec<Finding> {
    let warnings = settings.warnings.iter().cloned().chain(settings.unreachable());
    let mut findings: Vec<Finding> =
        warnings.map(|warning| Finding::warn("settings", warning, String::new())).collect();
    if findings.is_empty() {
        findings.push(Finding::pass("settings", "complete and consistent"));
    }
    findings.extend(crate::platform::NOT_FOR_PRODUCTION.map(|warning| Finding::warn("system", warning, "")));
    let addresses = (&settings.clients_listen, &settings.peers_listen);
    match settings.options.check_plain_text(addresses.0, addresses.1) {
        Ok(open) => findings.extend(
            open.into_iter().map(|warning| Finding::warn("tls", warning, "set `tls.cert` and `tls.ca`")),
        ),
        Err(error) => findings.push(Finding::fail("tls", error.to_string(), "")),
    }
    let file = settings.token_key_file.as_deref();
    let folder = settings.options.token_keys.as_deref();
    let place = file.filter(|file| file.exists()).or(folder).or(file);
    findings.extend(place.map(|place| match TokenKeys::read(file, folder) {
        Ok(keys) if keys.warnings().is_empty() => {
            Finding::pass("token key", format!("{} contains a key", place.display()))
        }
        Ok(_) => Finding::warn("token key", format!("{} contains no key", place.display()), "put one there"),
        Err(error) => Finding::fail("token key", error.to_string(), ""),
    }));
    findings
}
