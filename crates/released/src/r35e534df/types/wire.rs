//! The exhaustive types of `bramah-wire`.

fn registry_check(value: &bramah_wire::registry::Check) {
    let bramah_wire::registry::Check { probe: _, interval_ms: _, timeout_ms: _, rise: _, fall: _ } = value;
}

fn registry_health(value: &bramah_wire::registry::Health) {
    use bramah_wire::registry::Health as Type;
    let (Type::Passing | Type::Warning | Type::Critical) = value;
}

fn registry_instance(value: &bramah_wire::registry::Instance) {
    let bramah_wire::registry::Instance {
        address: _,
        port: _,
        weight: _,
        zone: _,
        tags: _,
        metadata: _,
        health: _,
        check: _,
    } = value;
}

fn registry_invalid(value: &bramah_wire::registry::Invalid) {
    let bramah_wire::registry::Invalid { what: _, problem: _ } = value;
}

fn registry_probe(value: &bramah_wire::registry::Probe) {
    use bramah_wire::registry::Probe as Type;
    let (Type::Tcp | Type::Http { path: _ } | Type::Grpc { service: _ }) = value;
}

fn tls_accept_settings(value: &bramah_wire::tls::AcceptSettings) {
    let bramah_wire::tls::AcceptSettings {
        certificate: _,
        authorities: _,
        callers: _,
        http1: _,
        plain_text: _,
    } = value;
}

fn tls_certificate_files(value: &bramah_wire::tls::CertificateFiles) {
    let bramah_wire::tls::CertificateFiles { certificates: _, key: _ } = value;
}

fn tls_connect_settings(value: &bramah_wire::tls::ConnectSettings) {
    let bramah_wire::tls::ConnectSettings { authorities: _, certificate: _, name: _, plain_text: _ } = value;
}

fn trace_context_invalid_trace_context(value: &bramah_wire::trace_context::InvalidTraceContext) {
    let bramah_wire::trace_context::InvalidTraceContext = value;
}

fn transport_accepted(value: &bramah_wire::transport::Accepted) {
    let bramah_wire::transport::Accepted { stream: _, remote: _, certificate: _ } = value;
}

fn transport_caller(value: &bramah_wire::transport::Caller) {
    let bramah_wire::transport::Caller { remote: _, certificate: _ } = value;
}

fn transport_tcp(value: &bramah_wire::transport::Tcp) {
    let bramah_wire::transport::Tcp = value;
}

fn transport_timeouts(value: &bramah_wire::transport::Timeouts) {
    let bramah_wire::transport::Timeouts { connect: _, keep_alive_interval: _, keep_alive_timeout: _ } =
        value;
}
