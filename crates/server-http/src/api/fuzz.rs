//! Parses the parts of requests from arbitrary bytes: the result must be a value or an error, never a panic.

use bramah_fuzz::{fuzz, within_bytes};
use bytes::Bytes;

use super::ROUTES;
use super::cell::MemberChange;
use super::locks::AcquireOptions;
use super::services::Instance;
use super::transactions::{Transaction, parse_sequencer};
use super::watch::parse_id;
use crate::headers::SessionKey;
use crate::route::{Input, Json, decode_path, parse_query};

#[test]
fn http_requests() {
    fuzz!("http_requests", |bytes| {
        within_bytes((64 << 10) + 256 * bytes.len(), || {
            let body = Bytes::copy_from_slice(bytes);
            let text = String::from_utf8_lossy(bytes);
            drop(Json::<Transaction>::parse(body.clone()));
            drop(Json::<Instance>::parse(body.clone()));
            drop(Json::<MemberChange>::parse(body));
            drop((
                parse_query::<AcquireOptions>(&text),
                parse_sequencer(&text),
                parse_id(&text),
                SessionKey::parse(&text),
            ));
            for path in ROUTES.iter().filter_map(|route| decode_path(route.matches(&text)?).ok()) {
                assert!(path.starts_with('/'), "{path}");
            }
        });
    });
}
