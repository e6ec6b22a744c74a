//! The real binary, from outside: its settings, its commands, its exit codes, and cells of real processes.

mod acl;
mod check;
mod commands;
mod demo;
mod docs;
mod jobs;
mod locks;
mod logs;
mod members;
mod mistakes;
mod packages;
mod proxy;
mod ready;
mod real;
mod recover;
mod rights;
mod server;
mod services;
mod settings;
mod snapshots;
mod support;
mod terminal;
mod tls;
mod top;
mod traces;
mod typing;
