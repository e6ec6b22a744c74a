//! A principal is admitted to a file through a group, and removed again. Each replica must follow both edits (guarantee A-13).

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use super::application::{Application, OWNER};
use super::http::Http;

/// Runs for as long as it is polled. A round that a fault interrupts is given up, so each has names of its own.
pub(super) async fn admit_and_remove(application: Application) {
    let mut random = StdRng::seed_from_u64(application.seed ^ 2);
    loop {
        tokio::time::sleep(Duration::from_millis(random.random_range(200..1_500))).await;
        let name = format!("member-{:x}", random.random::<u64>());
        let places = [(); 3].map(|()| random.random_range(0..application.addresses.len()));
        // An error only says which request was not answered.
        let _ = round(&application, &name, places).await;
    }
}

/// The owner uses the first replica, and the member the others.
async fn round(
    application: &Application,
    name: &str,
    [own, first, second]: [usize; 3],
) -> Result<(), String> {
    let owner = Http::with_token(application, &application.key.token(OWNER));
    let member = Http::with_token(application, &application.key.token(name));
    owner.must(own, "PUT /v1/files/acl/admins", OWNER).await?;
    owner.must(own, "POST /v1/groups", "").await?;

    let group = format!("/acl/{name}-group");
    let file = format!("/{name}");
    let admission = json!({ "if": [{ "absent": group }], "then": [
        { "set": { "path": group, "contents": name } },
        { "set": { "path": format!("/acl/{name}"), "contents": format!("#include admins\n#include {name}-group") } },
        { "set": { "path": file, "contents": "" } },
        { "set_acl": { "path": file, "acl": { "read": name, "write": name, "change_acl": name } } },
    ]});
    owner.must(own, "POST /v1/transactions", &admission.to_string()).await?;
    for (place, listed, wrong_status) in [(first, name, 403), (second, "", 200)] {
        if listed.is_empty() {
            owner.must(own, &format!("PUT /v1/files{group}"), "").await?;
        }
        let answer = member.ask(place, &format!("GET /v1/files{file}"), "").await;
        // A restore may have taken the edit back meanwhile.
        if answer.as_ref().is_some_and(|(status, _)| *status == wrong_status)
            && owner.ask(own, &format!("GET /v1/files{group}"), "").await == Some((200, listed.to_owned()))
        {
            application
                .observations
                .report(format!("{group} lists {listed:?}, but {name} gets {answer:?} for {file}"));
        }
    }
    Ok(())
}
