//! The exhaustive types of `bramah-client`.

fn acl_names(value: &bramah_client::AclNames) {
    let bramah_client::AclNames { read: _, write: _, change_acl: _ } = value;
}

fn comparison(value: &bramah_client::Comparison) {
    use bramah_client::Comparison as Type;
    let (Type::Less | Type::AtMost | Type::Equal | Type::NotEqual | Type::AtLeast | Type::Greater) = value;
}

fn health_check(value: &bramah_client::HealthCheck) {
    use bramah_client::HealthCheck as Type;
    let (Type::Live | Type::Ready) = value;
}

fn increment_options(value: &bramah_client::IncrementOptions) {
    let bramah_client::IncrementOptions { create: _, floor: _, ceiling: _ } = value;
}

fn lock_mode(value: &bramah_client::LockMode) {
    use bramah_client::LockMode as Type;
    let (Type::Exclusive | Type::Shared) = value;
}

fn lock_status(value: &bramah_client::LockStatus) {
    use bramah_client::LockStatus as Type;
    let (Type::Held | Type::InJeopardy | Type::Lost(_)) = value;
}

fn member_addresses(value: &bramah_client::MemberAddresses) {
    let bramah_client::MemberAddresses { replica: _, peer_address: _, client_address: _ } = value;
}

fn quota_limits(value: &bramah_client::QuotaLimits) {
    let bramah_client::QuotaLimits { nodes: _, bytes: _ } = value;
}

fn route(value: &bramah_client::Route) {
    use bramah_client::Route as Type;
    let (Type::Leader | Type::Any | Type::Fixed(_)) = value;
}

fn sequencer(value: &bramah_client::Sequencer) {
    let bramah_client::Sequencer { path: _, instance: _, generation: _, shared: _ } = value;
}

fn set_options(value: &bramah_client::SetOptions) {
    let bramah_client::SetOptions { if_generation: _, parents: _ } = value;
}

fn stale_sequencer(value: &bramah_client::StaleSequencer) {
    let bramah_client::StaleSequencer { stale: _, newest: _ } = value;
}

fn discovery_call_settings(value: &bramah_client::discovery::CallSettings) {
    let bramah_client::discovery::CallSettings {
        balancer: _,
        tries: _,
        budget: _,
        hedging: _,
        deadline: _,
        connect: _,
    } = value;
}

fn discovery_change(value: &bramah_client::discovery::Change) {
    use bramah_client::discovery::Change as Type;
    let (Type::Put(_) | Type::Removed { service: _, id: _ }) = value;
}

fn discovery_repeatable(value: &bramah_client::discovery::Repeatable) {
    let bramah_client::discovery::Repeatable = value;
}

fn discovery_update(value: &bramah_client::discovery::Update) {
    use bramah_client::discovery::Update as Type;
    let (Type::Full(_) | Type::Delta { revision: _, changes: _ }) = value;
}

fn discovery_verdict(value: &bramah_client::discovery::Verdict) {
    use bramah_client::discovery::Verdict as Type;
    let (Type::Well | Type::Failed) = value;
}
