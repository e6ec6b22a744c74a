//! Programs that were written for Consul use three replicas, whose leader is killed.

mod backend;
mod tool;
mod site;
pub(super) mod command_line;
pub(super) mod go_api;
pub(super) mod vault;
pub(super) mod opentofu;
pub(super) mod nomad;
pub(super) mod traefik;
pub(super) mod prometheus;
pub(super) mod template;
pub(super) mod spring;
