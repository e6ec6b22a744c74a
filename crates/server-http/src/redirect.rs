//! Sends a request for a node of another cell there, with `307 Temporary Redirect`.

use bramah_machine::{InvalidPath, KnownCell, MountState, Path};
use bramah_server_front::connection::Connection;
use bramah_server_front::identity::authenticator::same_secret;
use bramah_server_front::translate::{THROUGH_MOUNT, without_mount, wrong_cell};
use bramah_wire::v1::failure::Code;
use bytes::Bytes;
use http::StatusCode;
use http::header::LOCATION;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use crate::call::Call;
use crate::headers::{CALL, IDEMPOTENCY_KEY, SEQUENCER, SESSION, SessionKey};
use crate::problem::{Problem, Result};
use crate::response::{Response, with_header};
use crate::route::Route;

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'.');

/// Runs the handler of a route, unless another cell owns the node.
pub(crate) async fn or_handle(route: &Route, mut call: Call, body: Bytes) -> Result<Response> {
    if let Some(plain) = without_mount(&call.path) {
        call.path = plain;
        let path = call.node()?;
        // A replica that only lags refuses too, so the client should try again.
        let known = call.cell().read(|state| state.check_mounted(&path));
        known.map_err(|refusal| Problem::new(Code::Unavailable, refusal.to_string()))?;
    }
    if let Some(response) = redirect(route, &call, false)? {
        return Ok(response);
    }
    match (route.handler)(call.clone(), body)?.await {
        Err(problem) if problem.is_wrong_cell() => {
            // This replica may not have applied the mount yet.
            call.barrier().await?;
            redirect(route, &call, true)?.ok_or(problem)
        }
        answer => answer,
    }
}

fn redirect(route: &Route, call: &Call, was_refused: bool) -> Result<Option<Response>> {
    let Some(prefix) = route.template.strip_suffix("/{path}") else { return Ok(None) };
    let Some((KnownCell { name, addresses, .. }, start, path)) = owner(call, was_refused)? else {
        return Ok(None);
    };
    // A client that cannot reach one replica is sent to another on its next connection.
    let port = Connection::of(&call.head.extensions).remote.port();
    let address = &addresses[usize::from(port / 2) % addresses.len()];
    let refusal = |advice| {
        Problem::from(wrong_cell(&format!("{path} belongs to the cell {name} at {address}; {advice}")))
    };
    if let Some(advice) = obstacle(call) {
        return Err(refusal(advice));
    }
    let scheme = if address.starts_with("https://") { "" } else { "http://" };
    let query = call.head.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let location = format!(
        "{scheme}{address}{prefix}{start}{name}{}{query}",
        utf8_percent_encode(path.as_str(), ESCAPED)
    );
    let problem = refusal("follow the redirect").with_status(StatusCode::TEMPORARY_REDIRECT);
    Ok(Some(with_header(problem.into_response(), LOCATION, &location)))
}

/// The other cell that should get the request, what precedes its name, and the path there.
fn owner(call: &Call, was_refused: bool) -> Result<Option<(KnownCell, &'static str, Path)>> {
    let map = call.cell().read(|state| state.cell_map().clone());
    let path = match Path::parse_in_cell(&call.path, call.cell().name()) {
        Ok(path) => path,
        Err(InvalidPath::OtherCell { cell, .. }) => {
            let found = map.cell(&cell).zip(Path::parse_in_cell(&call.path, &cell).ok());
            return Ok(found.map(|(cell, path)| (cell.clone(), "/ls/", path)));
        }
        Err(_) => return Ok(None),
    };
    let Some(mount) = map.mount_at(&path) else { return Ok(None) };
    // Only the state machine knows whether it has executed an earlier copy.
    let may_be_copy = [IDEMPOTENCY_KEY.name, CALL.name].iter().any(|name| call.headers().contains_key(*name));
    if mount.state == MountState::Closed {
        let why = format!(
            "the mount {} is being added or removed, or this cell was restored; try again, and after a restore run `bramah cell resume`",
            mount.path
        );
        return Err(Problem::new(Code::Unavailable, why));
    }
    // No other cell knows more of a spread directory, and each has its own quota.
    let is_spread = mount.path == path && mount.cells.len() > 1 && mount.state == MountState::Active;
    let stays = is_spread && (call.head.method.is_safe() || call.head.uri.path().starts_with("/v1/quotas/"));
    let owner = mount.owner(&path).filter(|_| !stays && (was_refused || !may_be_copy));
    let start = if mount.state == MountState::Active { THROUGH_MOUNT } else { "/ls/" };
    Ok(owner.and_then(|owner| map.cell(owner)).map(|cell| (cell.clone(), start, path)))
}

/// What to do instead, if the request would not mean the same in another cell.
fn obstacle(call: &Call) -> Option<&'static str> {
    let header = |name| call.headers().get(name).and_then(|value| value.to_str().ok());
    let is_own = |key: SessionKey| {
        call.cell().read(|state| state.session(key.id).is_some_and(|it| same_secret(&it.secret, &key.secret)))
    };
    let is_short = |text| {
        let text = percent_decode_str(text).decode_utf8_lossy();
        !text.starts_with("/ls/") || text.starts_with("/ls/local/") || text.starts_with("/ls/local#")
    };
    if header(SESSION.name).and_then(SessionKey::parse).is_some_and(is_own) {
        Some("open a session there")
    } else if header(SEQUENCER.name).is_some_and(is_short) {
        Some("a lock of this cell cannot guard it")
    } else {
        (header("sec-fetch-site") == Some("same-origin")).then_some("open its dashboard")
    }
}
