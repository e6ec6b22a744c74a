//! Who a caller is: signing in and out with a browser, and revoking tokens.

use bramah_server_front::identity::authenticator::http_token;
use bramah_server_front::identity::revocation::{self, REVOKED_TOKENS, TokenInfo};
use bramah_wire::v1::failure::Code;
use http::header::SET_COOKIE;
use schemars::JsonSchema;
use schemars::SchemaGenerator;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::files::update;
use crate::call::Call;
use crate::problem::{Problem, Result};
use crate::response::{Response, with_header};
use crate::route::{Empty, Json, Output, Route};

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new("GET /v1/identity", identity).named("identity", "Read the caller's identity"),
        Route::new("POST /v1/sign-in", sign_in)
            .named("sign_in", "Store the token from the `Authorization` header in a cookie"),
        Route::new("POST /v1/sign-out", sign_out).named("sign_out", "Remove the token cookie").public(),
        Route::new("POST /v1/tokens/revoke", revoke).named("revoke_token", "Revoke a token on all replicas"),
    ]
}

#[derive(Serialize, JsonSchema)]
struct Identity {
    /// Null for an anonymous caller.
    principal: Option<String>,
    /// How the caller was authenticated: `token` or `certificate`.
    by: Option<&'static str>,
    /// Whether the cell has a token key.
    accepts_tokens: bool,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Revocation {
    /// The token, or its ID.
    token: String,
}

/// An answer with the header `Set-Cookie`.
struct WithCookie<T>(String, T);

impl<T: Output> Output for WithCookie<T> {
    fn into_response(self) -> Response {
        with_header(self.1.into_response(), SET_COOKIE, &self.0)
    }

    fn describe(schemas: &mut SchemaGenerator) -> Value {
        T::describe(schemas)
    }
}

async fn identity(call: Call, _: Empty, (): ()) -> Result<Identity> {
    let principal = Some(call.principal().name().to_owned()).filter(|name| !name.is_empty());
    let by = principal.is_some().then(|| if call.identity.has_token() { "token" } else { "certificate" });
    Ok(Identity { principal, by, accepts_tokens: call.front().authenticator.accepts_tokens() })
}

async fn sign_in(call: Call, query: Empty, (): ()) -> Result<WithCookie<Identity>> {
    let missing =
        || Problem::new(Code::Unauthenticated, "send the token in an `Authorization: Bearer TOKEN` header");
    let token = http_token(call.headers())?.ok_or_else(missing)?;
    let cookie = call.context.browsers.cookie(call.headers(), Some(token));
    Ok(WithCookie(cookie, identity(call, query, ()).await?))
}

async fn sign_out(call: Call, _: Empty, (): ()) -> Result<WithCookie<Empty>> {
    Ok(WithCookie(call.context.browsers.cookie(call.headers(), None), Empty {}))
}

async fn revoke(call: Call, _: Empty, Json(Revocation { token }): Json<Revocation>) -> Result<Empty> {
    let (id, principal, expires) = match token.trim().parse() {
        Ok(id) => (id, String::new(), None),
        Err(_) => {
            TokenInfo::of(&token).map(|it| (it.id, it.principal, it.expires)).map_err(Problem::invalid)?
        }
    };
    let now = call.front().sources.clock.now_ms() / 1_000;
    update(&call, REVOKED_TOKENS, |file| {
        Ok(revocation::revoke(&file.contents, id, expires, &principal, now).into())
    })
    .await?;
    Ok(Empty {})
}
