//! The table of the load `http1_routes`, for both proxies: 100 hosts with 10 prefixes each, and a service for each prefix.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::Result;

use super::READY_WITHIN;
use crate::processes;

pub(super) const TABLE: &str = "bench";
const HOSTS: usize = 100;
const SERVICES: usize = 10;

/// Registers the instances in a cell, and stores the table.
pub(super) fn store(program: &Path, cell: &str, instances: &[String], folder: &Path) -> Result<()> {
    let run = |arguments: &[&str]| {
        let mut command = Command::new(program);
        command.args(["--addresses", cell]).args(arguments).current_dir(folder);
        processes::output(command, &folder.join("routes.log"), READY_WITHIN)
    };
    let mut table = String::new();
    for service in 0..SERVICES {
        for (host, port) in instances.iter().filter_map(|address| address.rsplit_once(':')) {
            run(&["service", "register", &format!("s{service}"), port, "--address", host, "--port", port])?;
        }
        for host in 0..HOSTS {
            table += &format!(
                "[[route]]\nhost = 'h{host}.example'\npath = '/s{service}'\nto = [{{ service = 's{service}' }}]\n"
            );
        }
    }
    fs::write(folder.join("routes.toml"), table)?;
    run(&["route", "apply", TABLE, "routes.toml"]).map(drop)
}

/// The same for nginx. `upstream` and `location` give the contents of these blocks, the latter for the name of an upstream.
pub(super) fn for_nginx(address: &str, upstream: &str, location: impl Fn(&str) -> String) -> String {
    let upstreams: String =
        (0..SERVICES).map(|service| format!("upstream s{service} {{ {upstream} }}\n")).collect();
    let locations: String = (0..SERVICES)
        .map(|service| format!("location /s{service}/ {{ {} }}\n", location(&format!("s{service}"))))
        .collect();
    let servers: String = (0..HOSTS)
        .map(|host| format!("server {{ listen {address}; server_name h{host}.example;\n{locations}}}\n"))
        .collect();
    format!("{upstreams}server {{ listen {address} backlog=4096 default_server; return 404; }}\n{servers}")
}

/// A script that lets wrk ask for each route in turn.
pub(super) fn script() -> String {
    format!(
        "local all, turn = {{}}, 0\n\
         function init() for host = 0, {HOSTS} - 1 do for service = 0, {SERVICES} - 1 do\n\
         all[#all + 1] = wrk.format('GET', '/s' .. service .. '/item', {{ Host = 'h' .. host .. '.example' }}) end end end\n\
         function request() turn = turn % #all + 1 return all[turn] end\n"
    )
}
