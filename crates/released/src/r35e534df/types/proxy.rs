//! The exhaustive types of `bramah-proxy`.

fn chosen(value: &bramah_proxy::Chosen) {
    let bramah_proxy::Chosen { service: _, tag: _ } = value;
}

fn hash_by(value: &bramah_proxy::HashBy) {
    use bramah_proxy::HashBy as Type;
    let (Type::Header(_) | Type::Source | Type::Cookie(_)) = value;
}

fn limits(value: &bramah_proxy::Limits) {
    let bramah_proxy::Limits {
        connections: _,
        requests: _,
        head_bytes: _,
        headers: _,
        body_bytes: _,
        streams: _,
        idle_upstream: _,
        upstream_streams: _,
    } = value;
}

fn mode(value: &bramah_proxy::Mode) {
    use bramah_proxy::Mode as Type;
    let (Type::Http | Type::Tcp | Type::Udp { responses: _ }) = value;
}

fn name_error(value: &bramah_proxy::NameError) {
    let bramah_proxy::NameError { name: _, error: _ } = value;
}

fn retries(value: &bramah_proxy::Retries) {
    let bramah_proxy::Retries { tries: _, budget: _, kept_body: _ } = value;
}

fn settings(value: &bramah_proxy::Settings) {
    let bramah_proxy::Settings {
        listen: _,
        mode: _,
        workers: _,
        policy: _,
        hash_by: _,
        seed: _,
        outliers: _,
        slow_start: _,
        retries: _,
        upstream_http: _,
        tls: _,
        upstream_tls: _,
        trust_forwarded: _,
        limits: _,
        times: _,
        admin: _,
    } = value;
}

fn stopped(value: &bramah_proxy::Stopped) {
    use bramah_proxy::Stopped as Type;
    let (Type::Drained | Type::BrokenOff { connections: _ }) = value;
}

fn times(value: &bramah_proxy::Times) {
    let bramah_proxy::Times {
        head: _,
        idle: _,
        request: _,
        each_try: _,
        stream_idle: _,
        connect: _,
        upstream_idle: _,
    } = value;
}

fn tls_settings(value: &bramah_proxy::TlsSettings) {
    let bramah_proxy::TlsSettings { certificates: _, key: _ } = value;
}

fn upstream(value: &bramah_proxy::Upstream) {
    let bramah_proxy::Upstream { instance: _, address: _ } = value;
}

fn upstream_http(value: &bramah_proxy::UpstreamHttp) {
    use bramah_proxy::UpstreamHttp as Type;
    let (Type::Http1 | Type::Http2) = value;
}

fn upstream_tls_settings(value: &bramah_proxy::UpstreamTlsSettings) {
    let bramah_proxy::UpstreamTlsSettings { roots: _, name: _ } = value;
}

fn upstreams(value: &bramah_proxy::Upstreams) {
    let bramah_proxy::Upstreams { instances: _ } = value;
}
