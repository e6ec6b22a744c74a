//! Serves the files of the dashboard, which are part of the program.

use http::StatusCode;
use http::header::CONTENT_SECURITY_POLICY;

use crate::assets::ASSETS;
use crate::browser::BrowserPolicy;
use crate::response::{Response, respond, with_header};

/// The page loads nothing but its own files, and runs no script that is written into it.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; base-uri 'none'; \
    form-action 'none'; frame-ancestors 'none'; connect-src 'self'";

/// A name and the contents.
pub(crate) type Asset = &'static (&'static str, &'static str);

pub(crate) fn find(path: &str) -> Option<Asset> {
    let wanted = if path == "/" { "index.html" } else { path.strip_prefix("/dashboard/")? };
    ASSETS.iter().find(|(name, _)| *name == wanted)
}

pub(crate) fn serve(browsers: &BrowserPolicy, (name, contents): Asset) -> Response {
    let media_type = match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    };
    let policy = format!("{POLICY} {}", browsers.member_origins().join(" "));
    with_header(respond(StatusCode::OK, media_type, *contents), CONTENT_SECURITY_POLICY, policy.trim_end())
}
