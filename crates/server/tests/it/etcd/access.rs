//! Who may use the keyspace (guarantee V-5).

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bramah_client::tls::{ConnectSettings, TlsTransport};
use bramah_client::transport::Tcp;
use bramah_server::CertificateFiles;
use bramah_wire::v1;

use super::*;
use crate::principals::{guarded, token};
use crate::raw::{alone_with_key, member};
use crate::tls::{DAY, Files};

const DENIED: &str = "etcdserver: permission denied";

fn password(name: &str, password: &str) -> pb::Password {
    pb::Password { name: name.into(), password: password.into(), ..Default::default() }
}

impl Etcd {
    fn showing(&self, token: &str) -> Etcd {
        Etcd(self.0.with_token(token).expect("text"))
    }

    async fn token_of(&self, name: &str) -> String {
        self.must(methods::AUTHENTICATE, password(name, "secret")).await.token
    }

    /// Enables Auth with `root`, and `ann`, who may read the keys that begin with `a`.
    async fn enable_auth(&self) {
        for (user, role) in [("root", "root"), ("ann", "readers")] {
            let add =
                pb::UserAddRequest { name: user.into(), password: "secret".into(), ..Default::default() };
            self.must(methods::USER_ADD, add).await;
            self.must(methods::ROLE_ADD, pb::Name { name: role.into() }).await;
            self.must(
                methods::USER_GRANT_ROLE,
                pb::GrantRoleRequest { user: user.into(), role: role.into() },
            )
            .await;
        }
        let perm = Some(pb::Permission { perm_type: 0, key: bytes("a"), range_end: bytes("b") });
        self.must(
            methods::ROLE_GRANT_PERMISSION,
            pb::GrantPermissionRequest { name: "readers".into(), perm },
        )
        .await;
        self.must(methods::AUTH_ENABLE, pb::Empty {}).await;
    }
}

#[tokio::test]
async fn a_token_works_at_all_replicas_and_after_a_restart_until_the_password_changes() {
    let (mut cell, replicas, leader) = three().await;
    assert_eq!(
        replicas[0].call(methods::AUTHENTICATE, password("root", "")).await,
        Err(Status::AUTH_NOT_ENABLED)
    );
    replicas[0].enable_auth().await;
    assert_eq!(
        replicas[1].call(methods::AUTHENTICATE, password("ann", "wrong")).await,
        Err(Status::AUTH_FAILED)
    );
    let (root, ann) =
        (replicas[leader].showing(&replicas[0].token_of("root").await), replicas[1].token_of("ann").await);
    let follower = (leader + 1) % 3;
    cell.kill(follower as u64 + 1).await;
    cell.restart(follower as u64 + 1).await.unwrap();
    let anybody = Etcd::at(&cell.addresses()[follower]).await;
    let members = async |etcd: &Etcd| {
        etcd.call(methods::MEMBER_LIST, pb::MemberListRequest { linearizable: true }).await
    };
    until(async || members(&anybody.showing(&ann)).await.is_ok()).await;
    assert_eq!(members(&anybody).await.unwrap_err().message, "etcdserver: user name is empty");
    root.put("a", "").await;
    root.must(methods::ROLE_ADD, pb::Name { name: "unrelated".into() }).await;
    assert_eq!(anybody.showing(&ann).count("a").await, 1);
    assert_eq!(anybody.showing(&ann).refusal(methods::PUT, put("a", "")).await, DENIED);
    assert_eq!(anybody.showing(&ann).refusal(methods::RANGE, prefix("b")).await, DENIED);
    let reversed = |key| pb::RangeRequest { key: bytes(key), range_end: bytes("A"), ..Default::default() };
    assert_eq!(anybody.showing(&ann).must(methods::RANGE, reversed("a")).await.count, 0);
    assert_eq!(anybody.showing(&ann).refusal(methods::RANGE, reversed("b")).await, DENIED);
    assert_eq!(anybody.showing(&ann).refusal(methods::HASH_KV, pb::HashKvRequest::default()).await, DENIED);
    assert_eq!(anybody.refusal(methods::RANGE, prefix("a")).await, "etcdserver: user name is empty");
    root.must(methods::USER_CHANGE_PASSWORD, password("ann", "other")).await;
    for invalid in [&ann, "made.up.token"] {
        assert_eq!(
            anybody.showing(invalid).refusal(methods::RANGE, prefix("a")).await,
            "etcdserver: invalid auth token"
        );
    }
}

#[tokio::test]
async fn a_stream_of_watches_outlives_its_token_but_a_watch_ends_with_its_permission() {
    let (_replica, etcd) = alone_with(|options| options.token_lifetime = Duration::from_secs(5)).await;
    etcd.enable_auth().await;
    let ann = etcd.showing(&etcd.token_of("ann").await);
    let mut watches = ann.watch(watch_of("a1", 0)).await;
    // Each use would extend the token, so this cannot poll.
    tokio::time::sleep(Duration::from_secs(6)).await;
    assert_eq!(ann.refusal(methods::RANGE, prefix("a")).await, "etcdserver: invalid auth token");
    assert!(!watches.create(watch_of("a2", 0)).await.canceled);
    let reason = format!("rpc error: code = PermissionDenied desc = {DENIED}");
    assert_eq!(watches.create(watch_of("b", 0)).await.cancel_reason, reason);
    let root = async || etcd.showing(&etcd.token_of("root").await);
    root().await.put("a2", "").await;
    assert_eq!(watches.revisions_until(2).await, [2]);
    root().await.must(methods::ROLE_DELETE, pb::RoleName { role: "readers".into() }).await;
    root().await.put("a1", "hidden").await;
    let ended = watches.next().await;
    assert_eq!((ended.canceled, ended.cancel_reason, ended.events.len()), (true, reason, 0));
}

#[tokio::test]
async fn a_cell_with_acls_has_a_closed_keyspace_until_its_acl_lists_the_caller() {
    let replica = guarded().await;
    let anybody = Etcd::at(&replica.server.client_address().to_string()).await;
    let (ann, ben) = (anybody.showing(&token("ann")), anybody.showing(&token("ben")));
    // The refusal has another reason until the cell has a keyspace.
    until(async || ann.refusal(methods::PUT, put("a", "")).await.contains("/acl/etcd does not list")).await;
    let acl = v1::SetContents { path: "/acl/etcd".into(), contents: bytes("ann"), ..Default::default() };
    replica.single("", v1::operation::Operation::SetContents(acl)).await;
    ann.put("a", "").await;
    for other in [anybody, ben] {
        assert!(other.refusal(methods::RANGE, prefix("a")).await.starts_with(DENIED));
        assert!(other.refusal(methods::LOCK, pb::LockRequest::default()).await.starts_with(DENIED));
        assert!(other.watches().await.create(watch_of("a", 1)).await.canceled);
    }
}

#[tokio::test]
async fn auth_opens_the_keyspace_of_a_cell_with_acls_to_its_users() {
    let replica = guarded().await;
    let anybody = Etcd::at(&replica.server.client_address().to_string()).await;
    let acl = v1::SetContents { path: "/acl/etcd".into(), contents: bytes("ben"), ..Default::default() };
    replica.single("", v1::operation::Operation::SetContents(acl)).await;
    let ben = anybody.showing(&token("ben"));
    ben.await_keyspace().await;
    ben.enable_auth().await;
    anybody.showing(&anybody.token_of("root").await).put("a", "").await;
    assert_eq!(anybody.showing(&anybody.token_of("ann").await).count("a").await, 1);
    assert_eq!(ben.refusal(methods::RANGE, prefix("a")).await, DENIED, "the ACL counts no longer");
}

#[tokio::test]
async fn both_ports_speak_tls_and_a_certificate_names_the_user() {
    let (files, second_port) = (Files::new(), member().client_address);
    let mut options = files.options();
    options.etcd.listen = Some(second_port.clone());
    let replica = alone_with_options(options).await;
    let connect = async |address: &str, user: &str| {
        let file = files.write(user, &files.authority.sign_user(user, DAY).unwrap());
        let certificate = Some(CertificateFiles { certificates: file.clone(), key: file });
        let settings = ConnectSettings { authorities: Some(files.ca()), certificate, ..Default::default() };
        let tls = TlsTransport::new(Arc::new(Tcp), Some(&settings), None).unwrap();
        Etcd(in_time(Client::connect(&tls, address)).await.unwrap())
    };
    let root = connect(&second_port, "root").await;
    root.await_keyspace().await;
    root.enable_auth().await;
    root.put("a", "").await;
    for address in [second_port.clone(), replica.server.client_address().to_string()] {
        let ann = connect(&address, "ann").await;
        assert_eq!(ann.count("a").await, 1);
        assert_eq!(ann.refusal(methods::PUT, put("a", "")).await, DENIED);
    }
    let members = root.must(methods::MEMBER_LIST, pb::MemberListRequest::default()).await.members;
    assert_eq!(members[0].client_ur_ls, [format!("https://{second_port}")]);
}

#[tokio::test]
async fn a_password_may_be_given_as_its_hash_and_is_not_empty_then() {
    let (_replica, etcd) = alone().await;
    etcd.enable_auth().await;
    let root = etcd.showing(&etcd.token_of("root").await);
    let hashed_password = STANDARD.encode(bcrypt::hash("other", 4).unwrap());
    root.must(methods::USER_CHANGE_PASSWORD, pb::Password { hashed_password, ..password("ann", "") }).await;
    assert_eq!(etcd.call(methods::AUTHENTICATE, password("ann", "")).await, Err(Status::AUTH_FAILED));
    etcd.must(methods::AUTHENTICATE, password("ann", "other")).await;
}

/// Guarantee A-9.
#[tokio::test]
async fn a_replica_that_requires_an_identity_serves_only_probes_and_signing_in_to_strangers() {
    let mut options = with_threads();
    options.require_identity = true;
    let replica = alone_with_key(options).await;
    let address = replica.server.client_address();
    let stranger = Etcd::at(&address.to_string()).await;
    let ben = stranger.showing(&token("ben"));
    ben.await_keyspace().await;
    for shown in [stranger.clone(), stranger.showing("made.up.token")] {
        assert!(shown.refusal(methods::RANGE, prefix("a")).await.contains("require_identity"));
        assert!(shown.refusal(methods::MEMBER_LIST, Default::default()).await.contains("require_identity"));
    }
    for (path, status) in
        [("/v1/nodes/", 401), ("/v1/status", 401), ("/metrics", 401), ("/livez", 200), ("/", 200)]
    {
        assert_eq!(crate::http::get(address, path).await.status, status, "{path}");
    }
    assert_eq!(crate::http::request(address, "POST", "/v3/kv/range", "").await.status, 401);
    let read = replica.client().await.call(v1::CallRequest::default()).await.unwrap().into_inner();
    assert!(format!("{read:?}").contains("require_identity"), "{read:?}");
    assert!(replica.client().await.status(v1::StatusRequest::default()).await.is_err());

    ben.enable_auth().await;
    assert_eq!(stranger.showing(&stranger.token_of("ann").await).count("a").await, 0);
    assert_eq!(stranger.refusal(methods::RANGE, prefix("a")).await, "etcdserver: user name is empty");
}

#[tokio::test]
async fn a_strangers_import_makes_no_log_entry() {
    let (replica, etcd) = alone().await;
    etcd.enable_auth().await;
    let request = bramah_etcd::snapshot::import_request(1, &bramah_etcd::keyspace::ImportStep::Begin);
    let before = replica.server.status().last_log_index;
    for _ in 0..50 {
        etcd.refusal(methods::IMPORT, request.clone()).await;
    }
    assert!(replica.server.status().last_log_index < before + 25);
}

#[tokio::test]
async fn a_principal_keeps_to_its_rate_and_others_are_not_affected() {
    let mut options = with_threads();
    options.principal_rates = vec![("batch".to_owned(), 1)];
    let replica = alone_with_key(options).await;
    let anybody = Etcd::at(&replica.server.client_address().to_string()).await;
    anybody.await_keyspace().await;
    let refusals = async |etcd: Etcd| {
        let answers =
            futures_util::future::join_all((0..200).map(|_| etcd.call(methods::RANGE, prefix("a")))).await;
        answers.into_iter().filter_map(Result::err).collect::<Vec<_>>()
    };
    let refused = refusals(anybody.showing(&token("batch"))).await;
    assert!(refused.len() > 100 && refused[0].message.contains("principal_rates"), "{refused:?}");
    assert_eq!(refusals(anybody.showing(&token("ann"))).await, []);
}
