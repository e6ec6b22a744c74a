//! `bramah proxy --cell`: serves the sessions of a cell, until a signal ends it.

use bramah_server::{CellProxy, CellProxyConfig, CertificateFiles};
use serde_json::json;
use tokio::sync::oneshot;

use crate::cli::{DEFAULT_DRAIN, ProxyArgs, Shared};
use crate::command::helpers::connect::tls_settings;
use crate::command::helpers::process::{Signals, raise_open_files_limit};
use crate::output::{Failure, Printer};

/// Log filters and programs that read the log know this name.
const LOG_TARGET: &str = "bramah::command::cell_proxy";

/// Runs the proxy, and returns once it has stopped.
pub(crate) async fn run(shared: &Shared, args: &ProxyArgs, mut signals: Signals) -> Result<(), Failure> {
    raise_open_files_limit();
    let [listen] = args.listen()[..] else {
        return Err(Failure::usage("a proxy for a cell has one --listen"));
    };
    let mut config = CellProxyConfig::new(listen.to_string(), shared.addresses.clone());
    config.cell =
        shared.expect_cell.as_deref().map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned);
    config.max_connections = args.limits.max_connections;
    let certificate = args.tls.tls_cert.clone().zip(args.tls.tls_key.clone());
    config.certificate = certificate.map(|(certificates, key)| CertificateFiles { certificates, key });
    config.cell_tls = tls_settings(&shared.tls);
    let proxy = CellProxy::listen(config).await?;
    let address = proxy.address().to_string();
    let text = format!("The proxy is running on {address} for the cell at {}.", shared.addresses.join(", "));
    Printer { json: shared.is_json() }
        .answer(text, json!({ "listen": address, "cell": shared.addresses }))?;
    let (stop, stopped) = oneshot::channel::<()>();
    let mut serving = tokio::spawn(proxy.serve(async { _ = stopped.await }));
    tokio::select! {
        _ = &mut serving => return Err(Failure::refused("the proxy stopped unexpectedly; see its log for the cause")),
        () = signals.next() => drop(stop),
    }
    let drain = args.limits.drain.unwrap_or(DEFAULT_DRAIN);
    tracing::info!(target: LOG_TARGET, limit = ?drain, "stopping; a second signal ends the process at once");
    tokio::select! {
        served = tokio::time::timeout(drain, serving) => served.map(drop).map_err(|_| {
            Failure::refused(format!("some connections did not end within {drain:?} and were closed"))
                .with_next("allow more time with --drain")
        }),
        () = signals.next() => Err(Failure::refused("a second signal came before all requests had finished")),
    }
}
