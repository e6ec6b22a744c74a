//! `bramah acl export`: writes the grants and quotas of a cell as a file for `bramah acl apply`.

use std::collections::BTreeMap;

use bramah_client::QuotaLimits;
use bramah_server::internal::rights::Principals;
use bramah_server::internal::stores::Store;
use serde_json::json;

use super::ls;
use super::rights_file::{Rights, quota_name};
use crate::cli::Shared;
use crate::command::helpers::stores::Api;
use crate::output::{Failure, Printer};

pub(super) async fn run(shared: &Shared) -> Result<(), Failure> {
    let api = ls::connect(shared).await?;
    let all = ls::complete(&api).await?;
    let granted = all.principals.iter().filter(|it| !it.privileges.is_empty());
    let rights = Rights {
        principals: granted.map(|it| (it.name.clone(), it.privileges.iter().cloned().collect())).collect(),
        public: all.public.iter().cloned().collect(),
        quotas: quotas(&api).await?,
    };
    let document = rights.document();
    let mut text = "# The grants and quotas of a cell, for `bramah acl apply`.\n\n".to_owned();
    text += &toml::to_string(&document).map_err(|error| Failure::refused(error.to_string()))?;
    let others = inexpressible(&all);
    if !others.is_empty() {
        text += "\n# This file cannot express the following, so `bramah acl apply` leaves it alone.\n";
        text.extend(others.iter().map(|other| format!("# {other}\n")));
    }
    Printer { json: shared.is_json() }.answer(text.trim_end(), json!(document))
}

/// A line for each right that no grant gives.
pub(super) fn inexpressible(all: &Principals) -> Vec<String> {
    let of_each = all
        .principals
        .iter()
        .flat_map(|holder| holder.other.iter().map(|source| format!("{}: {source}", holder.name)));
    of_each.map(|line| line.replace(char::is_control, " ")).collect()
}

/// The quotas that the caller may read, for each of [`Store::ALL`].
pub(super) async fn quotas(api: &Api) -> Result<[BTreeMap<String, QuotaLimits>; 3], Failure> {
    let mut all: [BTreeMap<String, QuotaLimits>; 3] = Default::default();
    for (store, quotas) in Store::ALL.into_iter().zip(&mut all) {
        let parts = match api.quotas(store).await {
            // Without `/acl/etcd`, a cell with ACLs closes that store even to its administrators.
            Err(failure) if failure.code == "permission_denied" => continue,
            parts => parts?,
        };
        for part in parts {
            let name = quota_name(store, &part.name).map_err(Failure::refused)?;
            quotas.insert(name, QuotaLimits { nodes: part.max_entries, bytes: part.max_bytes });
        }
    }
    Ok(all)
}
