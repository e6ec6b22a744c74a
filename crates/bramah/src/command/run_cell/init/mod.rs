//! `bramah init`: writes the folders of a closed cell, without asking anybody (docs/operating.md).

mod host;
mod texts;
mod folders;

use std::path::Path;

use bramah_server::internal::access::AGENT;
use serde_json::json;

use self::folders::{ADMIN, Folders, MEMBER_VALID, MONITOR};
use self::host::Host;
use self::texts::{Cell, Entrance};
use crate::cli::{InitArgs, Shared};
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
        let folders = Folders::of_existing(&out)?;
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
            add_replicas(&folders, &out, &hosts)?
        };
        (folders, text)
    } else {
        if [AGENT, MONITOR].contains(&args.admin.name()) {
            return Err(Failure::usage(format!(
                "the principal {} has another purpose; choose another --admin",
                args.admin
            )));
        }
        let cell = Cell {
            name: name.unwrap_or_default().to_owned(),
            admin: args.admin.name().to_owned(),
            plan: args.plan,
        };
        cell.check().map_err(Failure::usage)?;
        let folders = Folders::of_new(&out, cell, &hosts)?;
        let text = found(&folders, &out, &hosts)?;
        (folders, text)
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

fn found(folders: &Folders, out: &Path, hosts: &[Host]) -> Result<String, Failure> {
    let mut text = format!(
        "Wrote the cell {}. Copy each folder to its host, and start all replicas:\n",
        folders.cell.name
    );
    for (number, host) in (1..).zip(hosts) {
        folders.replica(number, host, Entrance::Founding(hosts))?;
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
    if hosts.iter().any(|host| !host.is_address()) {
        text +=
            "\nwarning: each replica listens at its name, which must not resolve to loopback on its own host";
    }
    Ok(text)
}

fn add_replicas(folders: &Folders, out: &Path, hosts: &[Host]) -> Result<String, Failure> {
    let (next, known) = folders.known_replicas()?;
    let mut text = String::new();
    for (number, host) in (next..).zip(hosts) {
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
    let (_, replicas) = folders.known_replicas()?;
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
