//! `bramah init`: writes the folders of a closed cell, without asking anybody (docs/operating.md).

mod host;
mod texts;
mod folders;

use std::path::Path;

use bramah_server::internal::Principal;
use bramah_server::internal::access::AGENT;
use serde_json::json;

use self::folders::{ADMIN, Folders, MEMBER_VALID, MIRROR, MONITOR, Origin};
use self::host::Host;
use self::texts::{Cell, Entrance, OTHER_CELLS};
use crate::cli::{CellPlan, InitArgs, Shared};
use crate::command::secure::token;
use crate::input;
use crate::output::{Failure, Printer, shell_word};
use crate::settings::check_cell_name;

/// Runs the command.
pub fn run(shared: &Shared, args: InitArgs) -> Result<(), Failure> {
    let hosts = Host::parse_all(&args.hosts).map_err(Failure::usage)?;
    let name = args.cell.as_deref().map(input::bare);
    name.map(check_cell_name).transpose().map_err(Failure::usage)?;
    let out = args.out.unwrap_or_else(|| name.unwrap_or_default().into());
    let (folders, text) = if args.add_replica || args.add_agent {
        let mut folders = Folders::of_existing(&out)?;
        if name.is_some_and(|name| name != folders.cell.name) {
            return Err(Failure::usage(format!(
                "{} belongs to the cell {}",
                out.display(),
                folders.cell.name
            )));
        }
        let text = if args.add_agent {
            add_agents(&folders, &out, &hosts)?
        } else {
            add_replicas(&mut folders, &out, &hosts)?
        };
        (folders, text)
    } else if let Some((like, place)) = args.like.as_deref().zip(args.restore_from.as_deref()) {
        restore(&out, name, like, place, &hosts)?
    } else {
        begin(&out, name.unwrap_or_default(), args.admin, args.plan, args.like.as_deref(), &hosts)?
    };
    let name = folders.cell.name.clone();
    let written = folders.publish()?;
    Printer { json: shared.is_json() }.answer(text, json!({ "cell": name, "written": written }))?;
    if !args.add_agent {
        token::tell_end(shared, "the certificate of each new replica", Some(token::expires(MEMBER_VALID)?));
    }
    Ok(())
}

fn typed(out: &Path, below: &str) -> String {
    shell_word(&out.join(below).to_string_lossy())
}

fn start_command(out: &Path, host: &Host) -> String {
    format!("  bramah server --config {}\n", typed(out, &format!("{host}/bramah.toml")))
}

fn begin(
    out: &Path,
    name: &str,
    admin: Option<Principal>,
    mut plan: CellPlan,
    like: Option<&Path>,
    hosts: &[Host],
) -> Result<(Folders, String), Failure> {
    let sibling = like.map(folders::cell_of).transpose()?;
    let usual = sibling.as_ref().map_or("admin", |cell| &cell.admin);
    let admin = admin.as_ref().map_or(usual, Principal::name).to_owned();
    if [AGENT, MONITOR].contains(&&*admin) {
        return Err(Failure::usage(format!(
            "the principal {admin} has another purpose; choose another --admin"
        )));
    }
    if !plan.cert_names.is_empty() {
        let names = Host::parse_all(&plan.cert_names).map_err(Failure::usage)?;
        plan.cert_names = names.iter().map(Host::to_string).collect();
    }
    let cell = Cell { name: name.to_owned(), admin, plan, last_replica: 0, reads_other_cells: true };
    cell.check().map_err(Failure::usage)?;
    let Some((like, sibling)) = like.zip(sibling) else {
        let mut folders = Folders::of_new(out, cell, hosts, Origin::New)?;
        let text = found(&mut folders, out, hosts, None)?;
        return Ok((folders, text));
    };
    if sibling.name == name {
        let failure = Failure::usage(format!("{} belongs to a cell with the same name", like.display()));
        return Err(failure.with_next("choose another --cell, or restore that cell with --restore-from"));
    }
    let mut folders = Folders::of_new(out, cell, hosts, Origin::Sibling(like, &sibling.name))?;
    let mut text = found(&mut folders, out, hosts, None)?;
    folders.let_read(like, name)?;
    text += &format!(
        "\nFor mirrors and mounts, copy {} into the folder of each replica of {}, and run this in both cells:\n  \
         bramah acl grant {MIRROR} --admin --no-token",
        typed(like, OTHER_CELLS),
        sibling.name
    );
    if !sibling.reads_other_cells {
        text += &format!(
            "\nThe replicas of {} also need mirror_credentials = \"$FOLDER/{OTHER_CELLS}\".",
            sibling.name
        );
    }
    Ok((folders, text))
}

/// The old folders stay as they are, so that this can be a drill.
fn restore(
    out: &Path,
    name: Option<&str>,
    like: &Path,
    place: &str,
    hosts: &[Host],
) -> Result<(Folders, String), Failure> {
    texts::check_place("--restore-from", place).map_err(Failure::usage)?;
    let old = folders::cell_of(like)?;
    let cell = Cell { name: name.unwrap_or(&old.name).to_owned(), reads_other_cells: true, ..old };
    let mut folders = Folders::of_new(out, cell, hosts, Origin::Restored(like))?;
    let text = found(&mut folders, out, hosts, Some(place))?;
    let advice =
        "Stop the old replicas first. Once the cell serves, remove `restore.from` from each bramah.toml.";
    Ok((folders, format!("{text}\n{advice}")))
}

fn found(
    folders: &mut Folders,
    out: &Path,
    hosts: &[Host],
    backups: Option<&str>,
) -> Result<String, Failure> {
    let mut text = format!(
        "Wrote the cell {}. Copy each folder to its host, and start all replicas:\n",
        folders.cell.name
    );
    let founders = folders.number(hosts);
    for (number, host) in &founders {
        folders.replica(*number, host, Entrance::Founding(&founders, backups))?;
        text += &start_command(out, host);
    }
    text += &format!("Then check the cell:\n  . {} && bramah status --check\n", typed(out, "admin/env"));
    text += &format!("Keep {} safe, and off these hosts: it gives control of the cell.", typed(out, ADMIN));
    if folders.cell.plan.backup_to.is_none() {
        text += "\nwarning: backups stay on the host that leads, and are lost with it; --backup-to chooses a shared place";
    }
    if hosts.len() < 3 || hosts.len().is_multiple_of(2) {
        text += &format!(
            "\nwarning: a cell of {} survives the loss of {}; use three or five hosts",
            hosts.len(),
            (hosts.len() - 1) / 2
        );
    }
    Ok(text)
}

fn add_replicas(folders: &mut Folders, out: &Path, hosts: &[Host]) -> Result<String, Failure> {
    let known = folders.known_replicas()?;
    let mut text = String::new();
    for &(number, ref host) in &folders.number(hosts) {
        let others = Vec::from_iter(known.iter().filter(|other| *other != host).cloned());
        folders.replica(number, host, Entrance::Joining(&others))?;
        let member = shell_word(&folders.cell.member(number, host));
        text += &format!(
            "Wrote replica {number}. Copy its folder to its host, and start it:\n{}\
             Then let it replace the replica OLD, or add it:\n  \
             bramah --timeout 60s member replace OLD {member} && rm {}/OLD\n  \
             bramah member add {member} && bramah --timeout 60s member promote {number}\n",
            start_command(out, host),
            typed(out, "admin/replicas"),
        );
    }
    Ok(text + "Also change the addresses in Prometheus and in your clients.")
}

fn add_agents(folders: &Folders, out: &Path, hosts: &[Host]) -> Result<String, Failure> {
    let replicas = folders.known_replicas()?;
    let mut text = "Copy each folder to its host, and start its agent:".to_owned();
    for host in hosts {
        let folder = folders.agent(host, &replicas)?;
        text += &format!("\n  . {} && bramah agent $OPTIONS", typed(out, &format!("{folder}/env")));
    }
    if folders.cell.plan.consul_port.is_none() {
        text += "\nwarning: the cell was written without --consul-port; agents need `consul.listen` on its replicas";
    }
    Ok(text)
}
