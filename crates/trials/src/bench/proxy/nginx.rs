//! nginx as a proxy, and the instances behind both proxies: installs the programs, and configures them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use xtask::ports::free_address;
use xtask::processes::{Output, Process};

use super::super::bramah::CERTIFICATE;
use super::super::debian;
use super::datagrams::Echoes;
use super::loads::Load;
use super::{PROXY_CORE, pinned, routes, wait_until_listening};

/// The path in Debian's package, which is not in the PATH of users.
const PROGRAM: &str = "/usr/sbin/nginx";
/// The module for TCP and UDP.
const STREAM: &str = "/usr/lib/nginx/modules/ngx_stream_module.so";
/// nginx, and the programs that generate load.
const PACKAGES: [(&str, &str); 5] = [
    ("nginx-light", PROGRAM),
    ("libnginx-mod-stream", STREAM),
    ("wrk", "/usr/bin/wrk"),
    ("nghttp2-client", "/usr/bin/h2load"),
    ("nghttp2-server", "/usr/sbin/nghttpd"),
];

/// Installs missing Debian packages, and returns the version of nginx.
pub(super) fn install() -> Result<String> {
    debian::install(&PACKAGES)?;
    let output = Command::new(PROGRAM).arg("-v").output().context("cannot start nginx")?;
    let text = String::from_utf8_lossy(&output.stderr);
    Ok(text.trim().rsplit('/').next().unwrap_or_default().to_owned())
}

/// Two instances for each protocol. Those of nginx answer HTTP/1.1 requests with a few bytes; those of
/// nghttp2 return the body of HTTP/2 requests. (nginx answers before it has read a body and refuses the rest
/// of it, which its own proxy treats as a failure.)
pub(super) struct Instances {
    http1: Vec<String>,
    http2: Vec<String>,
    udp: Echoes,
    _processes: Vec<Process>,
}

impl Instances {
    pub(super) fn of(&self, load: &Load) -> &[String] {
        match load {
            Load { udp: true, .. } => &self.udp.addresses,
            Load { grpc: true, .. } => &self.http2,
            _ => &self.http1,
        }
    }
}

pub(super) fn instances(folder: &Path, cores: &str) -> Result<Instances> {
    let addresses = || Ok::<_, anyhow::Error>(vec![free_address()?, free_address()?]);
    let http1 = addresses()?;
    let http2 = addresses()?;
    let mut servers = String::new();
    for listen in &http1 {
        servers += &format!(
            "server {{ listen {listen} backlog=4096; location / {{ return 200 \"0123456789\"; }} }}\n"
        );
    }
    let file = write(folder, "instances", &servers)?;
    let mut command = pinned(cores, PROGRAM);
    command.arg("-c").arg(&file).arg("-p").arg(folder);
    let mut processes = vec![Process::start(command, &folder.join("nginx-instances.log"), Output::Log)?];
    for address in &http1 {
        wait_until_listening(&processes[0], address)?;
    }
    for address in &http2 {
        let (host, port) = address.rsplit_once(':').context("an address without a port")?;
        let mut command = pinned(cores, "nghttpd");
        command.args(["--no-tls", "--echo-upload", "--address", host, "--htdocs"]).arg(folder).arg(port);
        let process = Process::start(command, &folder.join("nghttpd.log"), Output::Log)?;
        wait_until_listening(&process, address)?;
        processes.push(process);
    }
    Ok(Instances { http1, http2, udp: Echoes::start()?, _processes: processes })
}

/// Configured as its documentation recommends for connections that stay open.
pub(super) fn proxy(folder: &Path, instances: &Instances, load: &Load, address: &str) -> Result<Command> {
    let servers: String = instances.of(load).iter().map(|instance| format!("server {instance};\n")).collect();
    if load.udp {
        let servers = format!(
            "upstream service {{ {servers} }}\n\
             server {{ listen {address} udp reuseport; proxy_pass service; proxy_timeout 300s; }}\n"
        );
        return started(folder, &write_of("stream", folder, "proxy", &servers)?);
    }
    let upstream = format!("{servers} keepalive 256; keepalive_requests 1000000000;");
    let location = |name: &str| {
        let (pass, set) = match load.grpc {
            true => (format!("grpc_pass grpc://{name};"), "grpc_set_header"),
            false => (
                format!(
                    "proxy_pass http://{name}; proxy_http_version 1.1; proxy_set_header Connection \"\";"
                ),
                "proxy_set_header",
            ),
        };
        format!(
            "{pass} {set} X-Forwarded-For $proxy_add_x_forwarded_for; {set} X-Forwarded-Proto $scheme; \
             {set} X-Forwarded-Host $http_host; {set} X-Real-IP $remote_addr;"
        )
    };
    let certificate = folder.join(CERTIFICATE);
    let listen = match load {
        Load { tls: true, .. } => {
            format!(
                "ssl http2 backlog=4096; ssl_protocols TLSv1.3; ssl_certificate {0}; ssl_certificate_key {0}",
                certificate.display()
            )
        }
        Load { grpc: true, .. } => "http2 backlog=4096".to_owned(),
        _ => "backlog=4096".to_owned(),
    };
    let text = match load.routed {
        true => routes::for_nginx(address, &upstream, location),
        false => format!(
            "upstream service {{ {upstream} }}\nserver {{ listen {address} {listen}; location / {{ {} }} }}\n",
            location("service")
        ),
    };
    started(folder, &write(folder, "proxy", &text)?)
}

/// nginx as a proxy with this configuration.
fn started(folder: &Path, file: &Path) -> Result<Command> {
    let mut command = pinned(PROXY_CORE, PROGRAM);
    command.arg("-c").arg(file).arg("-p").arg(folder);
    Ok(command)
}

fn write(folder: &Path, name: &str, servers: &str) -> Result<PathBuf> {
    let temporary: String = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .iter()
        .map(|what| format!("{what}_temp_path {}/{name}-{what};\n", folder.display()))
        .collect();
    let all = format!(
        "access_log off; keepalive_requests 1000000000; keepalive_timeout 75s; tcp_nodelay on;\n{temporary}{servers}"
    );
    write_of("http", folder, name, &all)
}

/// Writes a configuration that consists of this block.
fn write_of(block: &str, folder: &Path, name: &str, all: &str) -> Result<PathBuf> {
    let file = folder.join(format!("{name}.conf"));
    let module = if block == "stream" { format!("load_module {STREAM};\n") } else { String::new() };
    let text = format!(
        "{module}daemon off; worker_processes 1; pid {folder}/{name}.pid; error_log stderr error;\n\
         worker_rlimit_nofile 20000; events {{ worker_connections 15000; }}\n\
         {block} {{ {all}}}\n",
        folder = folder.display()
    );
    fs::write(&file, text).with_context(|| format!("cannot write {}", file.display()))?;
    Ok(file)
}
