//! What `bramah dev --cells` adds: the cells know and trust each other.

use std::path::Path;
use std::time::Duration;

use bramah_client::{Client, Error};
use tokio::time::{Instant, sleep};

use super::{DevCell, client_flags};
use crate::output::Failure;

const MAX_CELLS: usize = 5;
/// How long the cells may take to elect their leaders.
const READY_LIMIT: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Parses the value of `--cells`. Each name also names a folder.
pub(super) fn names(list: &str) -> Result<Vec<String>, Failure> {
    let wrong = |why: String| Err(Failure::usage(why).with_next("give names, as in --cells east,west"));
    let words = crate::input::bare(list).split(|it: char| it == ',' || it.is_whitespace());
    let names: Vec<String> = words.filter(|name| !name.is_empty()).map(str::to_owned).collect();
    if !(2..=MAX_CELLS).contains(&names.len()) {
        return wrong(format!("--cells needs 2 to {MAX_CELLS} names"));
    }
    for (place, name) in names.iter().enumerate() {
        let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        if !is_plain || name.starts_with('-') || name.ends_with('-') || name.len() > 63 || name == "local" {
            return wrong(format!(
                "{name:?} cannot name a cell: use up to 63 letters, digits and inner dashes, but not `local`"
            ));
        }
        if names[..place].iter().any(|earlier| earlier.eq_ignore_ascii_case(name)) {
            return wrong(format!("--cells lists {name} twice"));
        }
    }
    Ok(names)
}

/// Writes the credentials with which mirrors verify their sources.
pub(super) fn trust(authority: &Path, cells: &[DevCell], credentials: &Path) -> Result<(), Failure> {
    for folder in cells.iter().map(|cell| credentials.join(&cell.name)) {
        let copied =
            std::fs::create_dir_all(&folder).and_then(|()| std::fs::copy(authority, folder.join("ca.pem")));
        copied.map_err(|error| Failure::refused(format!("cannot write to {}: {error}", folder.display())))?;
    }
    Ok(())
}

/// Adds each cell to the lists of the others. This happens once for a data folder, because its user may change the lists
/// or protect them by ACLs.
pub(super) async fn introduce(
    data: &Path,
    cells: &[DevCell],
    authority: Option<&Path>,
) -> Result<(), Failure> {
    let marker = data.join("introduced");
    if cells.len() < 2 || marker.exists() {
        return Ok(());
    }
    let deadline = Instant::now() + READY_LIMIT;
    let builder =
        authority.map_or_else(Client::builder, |authority| Client::builder().tls().tls_ca(authority));
    for cell in cells {
        let builder = builder.clone().name("bramah dev").deadline(READY_LIMIT);
        let client = builder.addresses(cell.addresses()).connect().await?;
        for other in cells.iter().filter(|other| other.name != cell.name) {
            while let Err(error) = client.add_cell(&other.name, other.addresses()).await {
                if !matches!(error, Error::Unavailable { .. }) || Instant::now() > deadline {
                    return Err(error.into());
                }
                sleep(RETRY_PAUSE).await;
            }
        }
        client.close().await;
    }
    std::fs::write(&marker, "")
        .map_err(|error| Failure::refused(format!("cannot write {}: {error}", marker.display())))
}

pub(super) fn greeting(data: &Path, cells: &[DevCell], authority: Option<&Path>) -> String {
    let scheme = if authority.is_some() { "https" } else { "http" };
    let line = |cell: &DevCell| {
        format!(
            "  {} at {}, dashboard {scheme}://{}/\n",
            cell.name,
            cell.addresses().join(","),
            cell.clients(1)
        )
    };
    let [first, second] = [0, 1].map(|place| client_flags(&[cells[place].clients(1)], authority));
    format!(
        "{} cells are running and know each other, with data in {}:\n{}\nTry a mirror from another terminal:\n  \
         bramah{first} set --parents /config/greeting hello\n  bramah{second} mirror add /ls/{}/config\n  \
         bramah{second} get /config/greeting\n\nStop them with Ctrl-C; the data stays.",
        cells.len(),
        data.display(),
        cells.iter().map(line).collect::<String>(),
        cells[0].name,
    )
}
