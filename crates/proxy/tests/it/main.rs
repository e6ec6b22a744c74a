//! The proxy from outside, over real connections on loopback.

mod carry;
mod courtesy;
mod follow;
mod framing;
mod hostile;
mod http2_errors;
mod options;
mod retry;
mod secure;
mod sharing;
mod stopping;
mod support;
mod through;
mod udp;
