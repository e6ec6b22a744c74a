//! The exhaustive types of `bramah-server`.

fn audit_options(value: &bramah_server::AuditOptions) {
    use bramah_server::AuditOptions as Type;
    let (Type::StandardOutput | Type::File { path: _, max_bytes: _, keep: _ }) = value;
}

fn key_file_error(value: &bramah_server::KeyFileError) {
    use bramah_server::KeyFileError as Type;
    let (Type::Unreadable { path: _, error: _ }
    | Type::Open { path: _, mode: _ }
    | Type::NoKey { path: _, error: _ }
    | Type::TooLong { path: _ }) = value;
}

fn port_tls(value: &bramah_server::PortTls) {
    let bramah_server::PortTls { certificate: _, authorities: _ } = value;
}

fn server_config(value: &bramah_server::ServerConfig) {
    let bramah_server::ServerConfig {
        cell: _,
        replica: _,
        data: _,
        clients_listen: _,
        peers_listen: _,
        members: _,
        bootstrap: _,
        replace: _,
        join: _,
        max_connections: _,
        token_key_file: _,
        dns: _,
        tuning: _,
    } = value;
}

fn signed_certificate(value: &bramah_server::SignedCertificate) {
    let bramah_server::SignedCertificate { certificate: _, key: _ } = value;
}

fn token_error(value: &bramah_server::TokenError) {
    use bramah_server::TokenError as Type;
    let (Type::Malformed(_)
    | Type::WrongKey
    | Type::Expired { principal: _, ago_s: _ }
    | Type::NoKey
    | Type::Name(_)
    | Type::ShortKey(_)
    | Type::Revoked { principal: _ }) = value;
}

fn trace_options(value: &bramah_server::TraceOptions) {
    let bramah_server::TraceOptions { endpoint: _, one_in: _ } = value;
}
