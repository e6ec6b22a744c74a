//! `bramah route cert`: the certificates that the proxies of a table share.

use std::collections::HashSet;
use std::path::Path;
use std::time::UNIX_EPOCH;

use bramah_client::tls::CertificateFiles;
use bramah_client::{Client, Error};
use bramah_proxy::StoreKey;
use bramah_proxy::internal::{opens, seal_files};
use bramah_proxy::routes::internal::{
    Record, Summary, certificates_of, file_of_given, is_record, name_in, secure_hosts,
};
use bramah_proxy::routes::{DIRECTORY, Table, from_stored};
use bramah_server::TokenKey;
use bramah_server::backup::utc_text;
use serde_json::{Value, json};

use crate::cli::RouteCertCommand;
use crate::command::helpers::table;
use crate::output::Failure;

/// Reads the key file of the proxies, which has the form and needs the protection of a key for tokens.
pub(crate) fn store_key(file: &Path) -> Result<StoreKey, Failure> {
    let unusable = |problem: String| match file.exists() {
        true => Failure::usage(problem),
        false => Failure::usage(problem)
            .with_next("use the file of the other proxies, or create the first one with `bramah token key`"),
    };
    TokenKey::read(file).map_err(|error| unusable(error.to_string()))?;
    std::fs::read(file).map(|secret| StoreKey::new(&secret)).map_err(|error| unusable(error.to_string()))
}

pub(crate) async fn run(client: &Client, command: RouteCertCommand) -> Result<(String, Value), Failure> {
    let (RouteCertCommand::List { table }
    | RouteCertCommand::Put { table, .. }
    | RouteCertCommand::Retry { table, .. }
    | RouteCertCommand::Remove { table, .. }) = &command;
    if let Err(Error::NotFound { .. }) = client.stat(format!("{DIRECTORY}/{table}")).await {
        return Err(Error::NotFound {
            message: format!("there is no table {table}; see `bramah route list`"),
        }
        .into());
    }
    match command {
        RouteCertCommand::List { table } => list(client, &table).await,
        RouteCertCommand::Put { table, tls_cert, tls_key, acme_key_file } => {
            let files = CertificateFiles { key: tls_key.unwrap_or(tls_cert.clone()), certificates: tls_cert };
            put(client, &table, &files, &store_key(&acme_key_file)?).await
        }
        RouteCertCommand::Retry { table, name } => retry(client, &table, &name).await,
        RouteCertCommand::Remove { table, name, authority } => {
            remove(client, &table, &name, authority.as_deref()).await
        }
    }
}

async fn retry(client: &Client, table: &str, name: &str) -> Result<(String, Value), Failure> {
    let mut failed = all(client, table).await?;
    failed.retain(|(file, record)| name_in(file) == name && record.setback.is_some());
    if failed.is_empty() {
        return Err(Failure::refused(format!(
            "no order for {name} has failed; see `bramah route cert list {table}`"
        )));
    }
    for (file, _) in failed {
        let (mut record, generation) = get(client, table, &file).await?;
        record.setback.iter_mut().for_each(|setback| setback.retry_at = 0);
        set(client, table, &file, &record, generation).await?;
    }
    Ok((format!("the order for {name} is tried again now"), json!({ "retried": name })))
}

async fn remove(
    client: &Client,
    table: &str,
    name: &str,
    authority: Option<&str>,
) -> Result<(String, Value), Failure> {
    let mut found = all(client, table).await?;
    found.retain(|(file, record)| {
        name_in(file) == name
            && record.certificate.is_some()
            && (authority.is_none() || record.authority() == authority)
    });
    let given = found.iter().find(|(file, _)| *file == file_of_given(name));
    let file = match (given, &found[..]) {
        (Some((file, _)), _) | (None, [(file, _)]) => file,
        (None, []) => {
            let message = format!("there is no certificate {name}; see `bramah route cert list {table}`");
            return Err(Error::NotFound { message }.into());
        }
        _ => {
            return Err(Failure::usage(format!(
                "several authorities have issued {name}; choose one with --authority"
            )));
        }
    };
    let (record, generation) = get(client, table, file).await?;
    // A proxy would bring back a file that is just gone.
    set(client, table, file, &record.replaced(None, 0), generation).await?;
    Ok((format!("removed the certificate {name}"), json!({ "removed": name })))
}

/// The hosts that need HTTPS, and have neither a certificate nor an order. `None` if the table cannot be read.
async fn hosts_without(client: &Client, table: &str, summaries: &[Summary]) -> Option<Vec<String>> {
    let file = client.get(format!("{DIRECTORY}/{table}")).await.ok()?;
    let table = Table::parse(&from_stored(&file.contents).ok()?).ok()?;
    let names: HashSet<&str> =
        summaries.iter().flat_map(|it| it.names.iter().chain([&it.name])).map(String::as_str).collect();
    let has_wildcard =
        |host: &str| host.split_once('.').is_some_and(|(_, rest)| names.contains(&*format!("*.{rest}")));
    let lacking =
        secure_hosts(&table).into_iter().filter(|host| !names.contains(host) && !has_wildcard(host));
    Some(lacking.map(str::to_owned).collect())
}

fn now() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}

fn time(seconds: Option<u64>) -> String {
    seconds.map_or_else(|| "-".to_owned(), |seconds| utc_text(seconds.saturating_mul(1_000)))
}

/// A record, and the generation of its file if that exists.
async fn get(client: &Client, table: &str, file: &str) -> Result<(Record, Option<u64>), Error> {
    match client.get(format!("{}/{file}", certificates_of(table))).await {
        Err(Error::NotFound { .. }) => Ok(Default::default()),
        read => read
            .map(|it| (Record::decode(&it.contents).unwrap_or_default(), Some(it.stat.content_generation))),
    }
}

async fn set(
    client: &Client,
    table: &str,
    file: &str,
    record: &Record,
    generation: Option<u64>,
) -> Result<(), Error> {
    let write = client.set(format!("{}/{file}", certificates_of(table)), record.encode()).parents();
    if generation.is_some() { write.if_generation(generation) } else { write.if_absent() }.await.map(drop)
}

async fn all(client: &Client, table: &str) -> Result<Vec<(String, Record)>, Error> {
    let entries = match client.list(certificates_of(table)).await {
        Err(Error::NotFound { .. }) => Vec::new(),
        listed => listed?,
    };
    let mut records = Vec::new();
    for entry in entries.into_iter().filter(|entry| is_record(&entry.name)) {
        let (record, _) = get(client, table, &entry.name).await?;
        records.push((entry.name, record));
    }
    Ok(records)
}

async fn list(client: &Client, name: &str) -> Result<(String, Value), Failure> {
    let mut summaries = Vec::from_iter(
        all(client, name).await?.iter().filter_map(|(file, record)| record.summary(file, now())),
    );
    summaries.sort_by(|one, other| one.name.cmp(&other.name));
    let mut rows = table::new(["name", "state", "expires", "next order", "authority"]);
    let mut errors = String::new();
    for Summary { name, state, expires, next_order, error, authority, .. } in &summaries {
        let next = if expires.is_some() && next_order.is_none() {
            "never, it was given".to_owned()
        } else {
            time(next_order.map(|at| at.max(now())))
        };
        rows.add_row([
            name.clone(),
            state.to_string(),
            time(*expires),
            next,
            authority.clone().unwrap_or_default(),
        ]);
        errors
            .extend(error.iter().map(|error| format!("\n{name}: {}", error.replace(char::is_control, " "))));
    }
    let mut text = if summaries.is_empty() {
        format!("the table {name} has no certificates")
    } else {
        format!("{}{errors}", rows.trim_fmt())
    };
    let without = hosts_without(client, name, &summaries).await;
    for host in without.iter().flatten() {
        text += &format!(
            "\n{host}: no certificate is stored or ordered, so HTTPS needs one in the files of the proxies"
        );
    }
    Ok((text, json!({ "table": name, "certificates": summaries, "hosts_without_certificate": without })))
}

async fn put(
    client: &Client,
    table: &str,
    files: &CertificateFiles,
    key: &StoreKey,
) -> Result<(String, Value), Failure> {
    let certificate = seal_files(files, key).map_err(|error| Failure::usage(error.to_string()))?;
    let names = certificate.names.clone();
    let expires = certificate.not_after;
    let file = file_of_given(&certificate.names[0]);
    if expires <= now() {
        return Err(Failure::usage(format!("the certificate has expired at {}", time(Some(expires)))));
    }
    // One such file would keep all proxies from ordering.
    let others = Vec::from_iter(all(client, table).await?.into_iter().filter_map(|(_, it)| it.certificate));
    if !others.is_empty() && !others.iter().any(|other| opens(key, other)) {
        return Err(Failure::usage(format!(
            "the certificates of {table} were encrypted with another key file; give that of its proxies"
        )));
    }
    let (before, generation) = get(client, table, &file).await?;
    set(client, table, &file, &before.replaced(Some(certificate), now()), generation).await?;
    let text =
        format!("stored the certificate for {}, which expires at {}", names.join(", "), time(Some(expires)));
    Ok((text, json!({ "table": table, "names": names, "expires": expires })))
}
