//! The files of the dashboard.

pub(super) static ASSETS: &[(&str, &str)] = &[("index.html", include_str!("../../dashboard/index.html"))];
