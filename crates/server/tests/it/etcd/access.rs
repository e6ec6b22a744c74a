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
use crate::raw::member;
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
    // A replica waits only a second for the key that signed a token, so let it catch up first.
    anybody.must(methods::MEMBER_LIST, pb::MemberListRequest { linearizable: true }).await;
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
    until(async || ann.call(methods::RANGE, prefix("a")).await.is_err()).await;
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
    until(async || ann.refusal(methods::PUT, put("a", "")).await == DENIED).await;
    let acl = v1::SetContents { path: "/acl/etcd".into(), contents: bytes("ann"), ..Default::default() };
    replica.single("", v1::operation::Operation::SetContents(acl)).await;
    ann.put("a", "").await;
    for other in [anybody, ben] {
        assert_eq!(other.refusal(methods::RANGE, prefix("a")).await, DENIED);
        assert_eq!(other.refusal(methods::LOCK, pb::LockRequest::default()).await, DENIED);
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
    for address in [second_port, replica.server.client_address().to_string()] {
        let ann = connect(&address, "ann").await;
        assert_eq!(ann.count("a").await, 1);
        assert_eq!(ann.refusal(methods::PUT, put("a", "")).await, DENIED);
    }
    let members = root.must(methods::MEMBER_LIST, pb::MemberListRequest::default()).await.members;
    assert!(members[0].client_ur_ls[0].starts_with("https://"), "{members:?}");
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
