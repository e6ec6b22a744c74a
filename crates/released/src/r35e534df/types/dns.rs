//! The exhaustive types of `bramah-dns`.

fn counts(value: &bramah_dns::Counts) {
    let bramah_dns::Counts {
        udp_queries: _,
        tcp_queries: _,
        tcp_connections: _,
        malformed: _,
        refused: _,
        truncated: _,
        forwarded: _,
        forwarding_failed: _,
        tables: _,
        left_out: _,
        revision: _,
    } = value;
}

fn forward(value: &bramah_dns::Forward) {
    let bramah_dns::Forward { resolvers: _, timeout: _, most: _, for_anyone: _ } = value;
}

fn instance(value: &bramah_dns::Instance) {
    let bramah_dns::Instance { addresses: _, port: _, weight: _, tags: _, metadata: _, healthy: _ } = value;
}

fn name_error(value: &bramah_dns::NameError) {
    use bramah_dns::NameError as Type;
    let (Type::Label(_) | Type::Length(_)) = value;
}

fn name_server(value: &bramah_dns::NameServer) {
    let bramah_dns::NameServer { label: _, addresses: _ } = value;
}

fn none_healthy(value: &bramah_dns::NoneHealthy) {
    use bramah_dns::NoneHealthy as Type;
    let (Type::All | Type::Nothing) = value;
}

fn order(value: &bramah_dns::Order) {
    use bramah_dns::Order as Type;
    let (Type::Rotated | Type::Weighted) = value;
}

fn service(value: &bramah_dns::Service) {
    let bramah_dns::Service { instances: _ } = value;
}

fn settings(value: &bramah_dns::Settings) {
    let bramah_dns::Settings {
        listen: _,
        cell: _,
        domain: _,
        name_servers: _,
        ttl: _,
        negative_ttl: _,
        order: _,
        most_answers: _,
        none_healthy: _,
        udp_threads: _,
        tcp_connections: _,
        tcp_connections_of_client: _,
        tcp_idle: _,
        forward: _,
    } = value;
}

fn settings_error(value: &bramah_dns::SettingsError) {
    use bramah_dns::SettingsError as Type;
    let (Type::Zone { zone: _, error: _ }
    | Type::LongZone(_)
    | Type::NameServer(_)
    | Type::NameServers(_)
    | Type::NoResolver) = value;
}

fn start_error(value: &bramah_dns::StartError) {
    use bramah_dns::StartError as Type;
    let (Type::Settings(_) | Type::Listen { address: _, error: _ } | Type::Thread(_)) = value;
}

fn view(value: &bramah_dns::View) {
    let bramah_dns::View { revision: _, services: _ } = value;
}

fn direct_reply(value: &bramah_dns::direct::Reply) {
    use bramah_dns::direct::Reply as Type;
    let (Type::Send(_) | Type::Forward(_) | Type::Nothing) = value;
}

fn direct_transport(value: &bramah_dns::direct::Transport) {
    use bramah_dns::direct::Transport as Type;
    let (Type::Udp | Type::Tcp) = value;
}
