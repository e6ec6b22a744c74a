//! What a request or a read returns.
//!
//! A [`Response`](response::Response) is a [`Reply`](reply::Reply) or a [`Rejection`](rejection::Rejection). These extend the
//! types in `outcome`, which are public and exhaustive, and so cannot grow. Nothing here reads the state, or decides a result.

pub(crate) mod stat;
pub(crate) mod invalid;
pub(crate) mod outcome;
pub(crate) mod notice;
pub(crate) mod reply;
pub(crate) mod rejection;
pub(crate) mod response;
