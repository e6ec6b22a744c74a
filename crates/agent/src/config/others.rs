//! The verdicts on the settings that the agent does not obey.

use serde_json::Value;

use super::report::{Remark, Verdict};
use super::values::{is_within, switch, text};

/// These concern only Consul's gossip, its servers, its mesh and its own process.
const UNNEEDED: &str = "acl_agent_master_token acl_datacenter acl_default_policy acl_down_policy acl_enforce_version_8 acl_master_token \
    acl_ttl acl addresses advertise_addr_ipv4 advertise_addr_ipv6 advertise_addr_wan advertise_addr_wan_ipv4 advertise_addr_wan_ipv6 \
    advertise_reconnect_timeout auto_config auto_encrypt auto_reload_config autopilot bootstrap bootstrap_expect ca_file ca_path cache \
    cert_file check_output_max_size check_update_interval config_entries disable_anonymous_signature disable_coordinates \
    disable_host_node_id disable_keyring_file disable_remote_exec disable_update_check discard_check_output discovery_max_stale \
    dns_config enable_agent_tls_for_checks enable_central_service_config enable_debug enable_syslog encrypt encrypt_verify_incoming \
    encrypt_verify_outgoing gossip_lan gossip_wan key_file license_path limits log_json log_level log_rotate_bytes \
    log_rotate_duration log_rotate_max_files node_id peering performance pid_file ports primary_datacenter protocol raft_logstore \
    raft_protocol raft_snapshot_interval raft_snapshot_threshold reconnect_timeout reconnect_timeout_wan rejoin_after_leave reporting \
    retry_interval retry_interval_wan retry_max retry_max_wan rpc serf_lan serf_wan server_name session_ttl_min skip_leave_on_interrupt \
    syslog_facility tls tls_cipher_suites tls_min_version tls_prefer_server_cipher_suites ui ui_config ui_content_path ui_dir \
    unix_sockets use_streaming_backend verify_incoming verify_incoming_https verify_incoming_rpc verify_outgoing verify_server_hostname";

pub(super) fn judge(name: String, value: &Value) -> Remark {
    let is = |usual: &str| {
        text(value).is_ok_and(|it| it.is_empty() || it.trim_end_matches('.').eq_ignore_ascii_case(usual))
    };
    let is_off = switch(value) == Ok(false) || value == "";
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
        "acl.enabled" => (Verdict::Ignored, "the cell's own permissions apply, and a new cell is open"),
        "acl.default_policy" | "acl_default_policy" if is("deny") => {
            (Verdict::Ignored, "close the cell with `bramah acl init --close`")
        }
        _ if name.ends_with("verify_outgoing") && !is_off => {
            (Verdict::Ignored, "for TLS to the cell, use --ca-file")
        }
        "log_file" => (Verdict::Ignored, "the agent logs to standard error"),
        "dns_config.a_record_limit" => (Verdict::Ignored, "an answer has as many records as fit"),
        "acl.tokens.agent" | "acl_agent_token" => {
            (Verdict::Ignored, "give the agent a token of Bramah with --token-file")
        }
        _ if is_within(&name, "connect") => (Verdict::Ignored, "there is no mesh"),
        _ if is_within(&name, "telemetry") => (Verdict::Ignored, "read /metrics at the replicas"),
        _ if UNNEEDED.split(' ').any(|outer| is_within(&name, outer)) => (Verdict::Unneeded, ""),
        _ => (Verdict::Ignored, "the agent does not know it"),
    };
    verdict.on(name, why)
}
