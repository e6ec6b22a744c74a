//! Whole files, as sites have them.

use bramah_consul::records::Health;

use super::*;

fn read_with(texts: &[&str], has_settings: bool, overridden: &[&str]) -> Result<Config, String> {
    let files = Vec::from_iter(texts.iter().map(|text| File {
        name: "f".into(),
        text: (*text).into(),
        has_settings,
    }));
    let overridden = overridden.iter().map(|name| ((*name).to_owned(), "--ignore")).collect();
    let look_up = |address: &str| (address == "dns.example:53").then(|| ([10, 0, 0, 53], 53).into());
    Config::read(
        &files,
        &Context {
            interfaces: templates::tests::interfaces(),
            look_up: Some(look_up),
            allows_scripts: false,
            overridden,
        },
    )
}

fn read(text: &str) -> Config {
    read_with(&[text], true, &[]).unwrap()
}

fn with(config: &Config, verdict: Verdict) -> Vec<&str> {
    config.report.iter().filter(|it| it.verdict == verdict).map(|it| it.setting.as_str()).collect()
}

#[test]
fn scripts_need_permission_and_stay_on_the_host() {
    let text = r#"enable_local_script_checks = true
        service { name = "web" prot = 80 check { id = "disk" args = ["secret"] interval = "1s" } }"#;
    let config = read_with(&[text], false, &[]).unwrap();
    assert_eq!(with(&config, Verdict::Refused), ["check disk"]);
    let config = read(text);
    assert_eq!(
        (with(&config, Verdict::Refused), with(&config, Verdict::Ignored)),
        (vec![], vec!["prot in web"])
    );
    assert_eq!(config.definitions.scripts["disk"], ["secret"]);
    assert!(!format!("{:?}", config.definitions.join).contains("secret"));
}

#[test]
fn settings_count_only_where_they_are_asked_for_and_later_files_win() {
    let files = [
        r#"bind_addr = "{{ GetPrivateIP }}" client_addr = "127.0.0.1 {{ GetInterfaceIP \"docker0\" }}" ports { http = 1 }
           retry_join = ["a:8301", "::1"] encrypt = "x" acl { tokens { default = "lent" } }"#,
        r#"{"ports": [{"http": "8080", "dns": -1}], "retry_join": ["[::2]:8301", "provider=aws tag_key=x"], "leave_on_terminate": true,
            "dns_config": {"service_ttl": {"*": "5s", "db.*": "1m", "db.main": "0s"}}}"#,
    ];
    let config = read_with(&files, true, &[]).unwrap();
    assert_eq!(config.advertise, Some([10, 0, 0, 5].into()));
    assert_eq!(
        format!("{:?} {:?}", config.listen.http, config.listen.dns),
        "[127.0.0.1:8080, 172.17.0.1:8080] []"
    );
    assert_eq!(config.replicas, ["a:7501", "[::1]:7501", "[::2]:7501"]);
    assert_eq!(["web", "db.other", "db.main"].map(|name| config.dns_policy.ttl(Some(name))), [5, 60, 0]);
    assert!(config.leaves_on_terminate && config.dns_token.as_deref() == Some("lent"));
    assert!(
        with(&config, Verdict::Unneeded) == ["encrypt"] && !format!("{:?}", config.report).contains("lent")
    );

    let config = read_with(&files, false, &[]).unwrap();
    assert_eq!((config.listen, config.advertise, config.default_token), (Listen::default(), None, None));
}

#[test]
fn what_would_send_traffic_elsewhere_is_refused_unless_a_flag_overrides_it() {
    for (text, setting) in [
        (r#"domain = "corp""#, "domain"),
        (r#"retry_join = ["provider=aws tag_key=x"]"#, "retry_join"),
        (r#"advertise_addr = "{{ GetPrivateIPs }}""#, "advertise_addr"),
        (r#"addresses { http = "unix:///run/consul.sock" }"#, "addresses.http"),
        (r#"ports { https = 8501 } auto_encrypt { tls = true }"#, "ports.https"),
        (r#"watches = [{ type = "event" args = ["x"] }]"#, "watches"),
        (r#"http_config { block_endpoints = ["/v1/kv"] }"#, "http_config.block_endpoints"),
    ] {
        assert_eq!(with(&read(text), Verdict::Refused), [setting]);
        assert_eq!(with(&read_with(&[text], true, &[setting]).unwrap(), Verdict::Refused), [""; 0]);
    }
    assert_eq!(with(&read(r#"domain = "consul." retry_join_wan = []"#), Verdict::Refused), [""; 0]);
}

#[test]
fn a_setting_that_has_an_effect_on_consul_is_obeyed_or_reported_as_ignored() {
    let effective = r#"auto_reload_config = true ui = true ui_config { enabled = true } pid_file = "p" log_level = "debug"
        limits { kv_max_value_size = 600000 } enable_script_checks = true ports { grpc = 8502 } node_id = "n"
        tls { defaults { ca_path = "p" tls_min_version = "TLSv1_3" } } dns_config { enable_truncate = true }
        skip_leave_on_interrupt = false advertise_addr_wan = "8.1.1.1" acl { enable_token_persistence = true }"#;
    let config = read(effective);
    assert_eq!(with(&config, Verdict::Ignored).len(), config.report.len(), "{:?}", config.report);
    let idle = r#"auto_reload_config = false ui = false log_level = "INFO" ports { grpc = -1 serf_lan = 1 } ca_file = "f"
        skip_leave_on_interrupt = true acl { down_policy = "extend-cache" } dns_config { allow_stale = true }"#;
    let config = read(idle);
    assert_eq!(with(&config, Verdict::Unneeded).len(), config.report.len(), "{:?}", config.report);
}

#[test]
fn tokens_files_and_names_reach_the_parts_that_use_them() {
    let config = read(
        r#"service { name = "own" token = "first" } service { name = "other" }
           acl { tokens { config_file_service_registration = "usual" } }
           bind_addr = "{{ GetInterfaceIP \"enX0\" }} {{ GetInterfaceIP \"eth0\" }}" recursors = ["dns.example"]
           enable_agent_tls_for_checks = true ports { https = 8501 } cert_file = "c" key_file = "k" tls { internal_rpc { ca_file = "a" } }"#,
    );
    assert_eq!(with(&config, Verdict::Obeyed).len(), config.report.len(), "{:?}", config.report);
    assert_eq!(format!("{:?}", config.definitions.join.tokens), r#"{"other": "usual", "own": "first"}"#);
    assert!(config.advertise == Some([10, 0, 0, 5].into()) && config.recursion.is_some());
    let of_checks = config.check_tls.unwrap();
    assert_eq!(of_checks.authorities, Some("a".into()));
    assert_eq!(of_checks.certificate, Some(config.listen.https.unwrap().files));
    assert_eq!(with(&read(r#"recursors = ["nowhere.example"]"#), Verdict::Refused), ["recursors"]);
}

#[test]
fn one_definition_that_cannot_run_stops_nothing_else() {
    let config = read(
        r#"service { name = "pg" port = 1 }
           service { name = "pg" port = 2 meta = [{ a = 1 }, { b = 2 }] weights { warning = 3 } connect { sidecar_service {} }
                     checks = [{ tcp = "localhost:1" interval = "1s" status = "failing" }, { http = "localhost/x" interval = "1s" },
                               { alias_service = "web" status = "passing" }] }
           service { name = "gate" kind = "mesh-gateway" }
           check { name = "of gate" service_id = "gate" ttl = "1s" }"#,
    );
    let [service] = &config.definitions.join.services[..] else { panic!("{config:?}") };
    assert_eq!((service.port, service.meta.keys().count(), service.weights.passing), (2, 2, 1));
    let checks =
        Vec::from_iter(service.checks.values().map(|it| (it.status, it.kind(), it.output.is_empty())));
    assert_eq!(
        checks,
        [(Health::Critical, "tcp", true), (Health::Critical, "", false), (Health::Critical, "", false)]
    );
    assert!(config.definitions.join.checks.is_empty() && with(&config, Verdict::Refused).is_empty());
    assert!(read_with(&["service { port = 1 }"], true, &[]).unwrap_err().contains("Missing service name"));
}

#[test]
fn fuzz_config() {
    bramah_fuzz::fuzz!("config", |bytes| {
        if let Ok(config) = read_with(&[&String::from_utf8_lossy(bytes)], true, &[]) {
            assert!(
                config
                    .watches
                    .iter()
                    .all(|watch| format!("/v1/{}", watch.query).parse::<http::Uri>().is_ok())
            );
        }
    });
}
