//! The verdicts on the settings that the agent does not obey.

use serde_json::Value;

use super::report::{Remark, Verdict};
use super::values::{is_within, switch, text};

/// These concern only Consul's gossip, its servers, its calls to them, and its mesh.
const UNNEEDED: &str = "acl.default_policy acl.down_policy acl.enable_token_replication acl.policy_ttl acl.role_ttl acl.token_ttl \
    acl.tokens.initial_management acl.tokens.master acl.tokens.replication acl_datacenter acl_default_policy acl_down_policy \
    acl_enforce_version_8 acl_master_token acl_ttl addresses auto_config auto_encrypt autopilot bootstrap bootstrap_expect ca_file ca_path cache \
    cert_file disable_anonymous_signature disable_coordinates disable_host_node_id disable_keyring_file disable_update_check \
    dns_config.allow_stale dns_config.cache_max_age dns_config.max_stale dns_config.use_cache enable_central_service_config encrypt \
    encrypt_verify_incoming encrypt_verify_outgoing gossip_lan gossip_wan key_file license_path limits.request_limits \
    limits.rpc_handshake_timeout limits.rpc_max_conns_per_client peering performance ports primary_datacenter protocol raft_logstore \
    raft_protocol raft_snapshot_interval raft_snapshot_threshold reconnect_timeout_wan rejoin_after_leave reporting retry_interval \
    retry_interval_wan retry_max_wan rpc serf_lan serf_wan server_name tls tls_prefer_server_cipher_suites unix_sockets \
    use_streaming_backend verify_incoming verify_incoming_https verify_incoming_rpc verify_outgoing verify_server_hostname";

/// These have an effect on Consul's agent, unless they are switched off. Each group has what holds here instead.
const IGNORED: [(&str, &str); 13] = [
    ("auto_reload_config", "the agent reads its files again on SIGHUP or `consul reload`"),
    ("ui ui_config ui_content_path ui_dir", "the dashboard is on the client port of each replica"),
    ("pid_file", "the agent writes no such file"),
    ("limits check_output_max_size", "the limits of the agent and the cell are fixed"),
    (
        "check_update_interval discard_check_output",
        "the output of a check is stored with each new status, and every five minutes",
    ),
    (
        "enable_syslog syslog_facility log_file log_json log_level log_rotate_bytes log_rotate_duration log_rotate_max_files",
        "the agent logs to standard error, as --log-level and --log-format say",
    ),
    (
        "advertise_addr_ipv4 advertise_addr_ipv6 advertise_addr_wan advertise_addr_wan_ipv4 advertise_addr_wan_ipv6",
        "the node has only its one address",
    ),
    ("advertise_reconnect_timeout reconnect_timeout", "a dead node stays listed for 72 hours"),
    ("retry_max", "the agent waits for the cell without end"),
    ("config_entries", "there is no mesh"),
    ("acl.tokens.agent acl_agent_token", "give the agent a token of Bramah with --token-file"),
    ("dns_config discovery_max_stale", "DNS and reads have no such choice"),
    (
        "acl acl_agent_master_token enable_debug node_id session_ttl_min tls_cipher_suites tls_min_version",
        "the agent has no such choice",
    ),
];

pub(super) fn judge(name: String, value: &Value) -> Remark {
    let is = |usual: &str| {
        text(value).is_ok_and(|it| it.is_empty() || it.trim_end_matches('.').eq_ignore_ascii_case(usual))
    };
    let is_off = switch(value) == Ok(false) || value == "";
    let is_among = |names: &str| names.split(' ').any(|outer| is_within(&name, outer));
    let (verdict, why) = match name.as_str() {
        "domain" | "alt_domain" if is("consul") => (Verdict::Obeyed, "consul"),
        "domain" | "alt_domain" => (Verdict::Refused, "DNS has only the zone `consul`"),
        "partition" | "segment" if is("default") => (Verdict::Unneeded, ""),
        "partition" | "segment" => (Verdict::Refused, "a cell has no partitions or segments"),
        "server" | "translate_wan_addrs" | "connect.enabled" | "acl.enabled" if is_off => {
            (Verdict::Unneeded, "")
        }
        "retry_join_wan" | "start_join_wan" | "primary_gateways" | "translate_wan_addrs" => {
            (Verdict::Refused, "a cell reaches no other datacenter")
        }
        "http_config.block_endpoints" | "http_config.allow_write_http_from" => {
            (Verdict::Refused, "the agent would serve what this closes; use the permissions of the cell")
        }
        "server" => (Verdict::Ignored, "this is an agent; `bramah server` runs a replica"),
        "acl.enabled" => (Verdict::Ignored, "the cell's own permissions apply"),
        "acl.default_policy" | "acl_default_policy" if is("deny") => (
            Verdict::Ignored,
            "a cell from `bramah init` is closed; `bramah acl init --close` closes any other",
        ),
        _ if name.ends_with("verify_outgoing") && !is_off => {
            (Verdict::Ignored, "for TLS to the cell, use --ca-file")
        }
        "log_level" if is("info") => (Verdict::Unneeded, ""),
        "disable_remote_exec" if is_off => (Verdict::Ignored, "there is no `consul exec`"),
        "skip_leave_on_interrupt" if is_off => (Verdict::Ignored, "set `leave_on_terminate`"),
        "disable_remote_exec" | "skip_leave_on_interrupt" => (Verdict::Unneeded, ""),
        "dns_config.a_record_limit" => (Verdict::Ignored, "an answer has as many records as fit"),
        "ports.grpc" | "ports.grpc_tls" if !is("-1") && !is_off => (Verdict::Ignored, "there is no mesh"),
        _ if name.ends_with("ca_path") && !is_off => (Verdict::Ignored, "put the authorities into `ca_file`"),
        _ if name.starts_with("tls.")
            && ["tls_min_version", "tls_cipher_suites"].iter().any(|it| name.ends_with(it)) =>
        {
            (Verdict::Ignored, "the agent has no such choice")
        }
        _ if is_within(&name, "connect") => (Verdict::Ignored, "there is no mesh"),
        _ if is_within(&name, "telemetry") => {
            (Verdict::Ignored, "the agent always serves /metrics, and sends nothing")
        }
        _ if is_among(UNNEEDED) => (Verdict::Unneeded, ""),
        _ if let Some((_, instead)) = IGNORED.iter().find(|(names, _)| is_among(names)) => match is_off {
            true => (Verdict::Unneeded, ""),
            false => (Verdict::Ignored, *instead),
        },
        _ => (Verdict::Ignored, "the agent does not know it"),
    };
    verdict.on(name, why)
}
