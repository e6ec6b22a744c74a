//! The commands that coordinate and serve.

pub mod lock;
pub mod elect;
pub mod queue;
pub mod service;
pub mod run;
mod route_certificates;
pub mod route;
mod cell_proxy;
pub mod proxy;
pub mod agent;
