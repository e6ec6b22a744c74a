//! What the agent asks the operating system about its host.

use std::net::IpAddr;

use bramah_agent::config::Interface;
use ipnet::IpNet;
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::SockaddrStorage;

use crate::platform::proc_folder;

fn proc_file(name: &str) -> Option<String> {
    std::fs::read_to_string(proc_folder().ok()?.join(name)).ok()
}

/// A text that changes with each boot, where the system has one.
pub(super) fn boot() -> Option<String> {
    Some(proc_file("sys/kernel/random/boot_id")?.trim().to_owned())
}

pub(super) fn interfaces() -> Vec<Interface> {
    let routes = proc_file("net/route").unwrap_or_default();
    let default_route =
        routes.lines().map(|line| Vec::from_iter(line.split_whitespace())).find_map(|fields| {
            match fields[..] {
                [name, "00000000", _, _, _, _, _, "00000000", ..] => Some(name),
                _ => None,
            }
        });
    let all = nix::ifaddrs::getifaddrs().into_iter().flatten().filter_map(|it| {
        Some(Interface {
            network: IpNet::with_netmask(ip_of(it.address?)?, ip_of(it.netmask?)?).ok()?,
            is_up: it.flags.contains(InterfaceFlags::IFF_UP),
            has_default_route: default_route == Some(&it.interface_name),
            name: it.interface_name,
        })
    });
    all.collect()
}

fn ip_of(address: SockaddrStorage) -> Option<IpAddr> {
    address.as_sockaddr_in().map(|it| it.ip().into()).or_else(|| Some(address.as_sockaddr_in6()?.ip().into()))
}
