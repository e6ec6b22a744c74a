//! A token or a right that fails for a while is an outage for an election and a registration.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use bramah_client::{Client, Code};

use super::Site;
use crate::support::{Replica, bramah, look_until, stdout};

/// Shows for how long the work of a leader exists.
struct Leading<'a>(&'a AtomicBool);

impl Drop for Leading<'_> {
    fn drop(&mut self) {
        self.0.store(false, Relaxed);
    }
}

#[test]
fn an_election_and_the_command_of_run_go_on() {
    static LEADS: AtomicBool = AtomicBool::new(false);
    let site = Site::open(&["--bootstrap-admin", "admin"]);
    let token = site.file("shop.token");
    let grant = format!(
        "acl grant shop --directory /shop --service shop --key-file {} --out {token}",
        site.file("key")
    );
    site.admin(&grant);
    let addresses = site.consul.cell.layout.addresses();
    let words = format!(
        "--addresses {addresses} --token-file {token} run --service shop --id a --address 127.0.0.1 --port 80 -- sleep 600"
    );
    let run = Replica::spawn(&mut bramah(&Vec::from_iter(words.split(' '))));

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let client =
        runtime.block_on(Client::builder().addresses(&*addresses).token_file(&token).connect()).unwrap();
    let work = |_| async {
        LEADS.store(true, Relaxed);
        let _leading = Leading(&LEADS);
        std::future::pending::<()>().await
    };
    assert_eq!(
        runtime.block_on(client.election("/other").run("a", work)).unwrap_err().code(),
        Code::PermissionDenied
    );
    let candidate = runtime.spawn(async move { client.election("/shop/leader").run("a", work).await });
    let is_up = || LEADS.load(Relaxed) && site.by("admin", "get /services/shop/a").status.success();
    assert!(look_until(is_up, |it| *it));

    site.admin("token revoke --principal shop");
    let is_refused =
        || !LEADS.load(Relaxed) && run.log().contains("trying again: ") && run.log().contains("revoked");
    assert!(look_until(is_refused, |it| *it), "{}", run.log());
    site.admin(&grant);
    assert!(look_until(is_up, |it| *it), "{}", run.log());

    site.admin("acl revoke shop");
    let has_both = |audit: &String| audit.contains("/shop/leader") && audit.contains("/services/shop");
    assert!(has_both(&look_until(|| stdout(&site.by("admin", "acl audit shop")), has_both)));
    site.admin(&grant);
    assert!(look_until(is_up, |it| *it) && !candidate.is_finished(), "{}", run.log());
}
