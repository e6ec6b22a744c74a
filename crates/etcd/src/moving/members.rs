//! Where the members of an etcd can be reached.

use super::upstream::Upstream;
use crate::methods::MEMBER_LIST;
use crate::{Status, pb};

/// The first client URL of a voter that has the right scheme. Only `https://` is kept.
pub fn address_of(member: &pb::Member, has_tls: bool) -> Option<String> {
    let scheme = if has_tls { "https://" } else { "http://" };
    let address = member.client_ur_ls.iter().find_map(|url| url.strip_prefix(scheme))?.trim_end_matches('/');
    (!member.is_learner).then(|| if has_tls { format!("{scheme}{address}") } else { address.to_owned() })
}

/// The id of the cluster, and these addresses in ascending order.
pub async fn advertised(etcd: &Upstream, has_tls: bool) -> Result<(u64, Vec<String>), Status> {
    let list = etcd.call(MEMBER_LIST, &pb::MemberListRequest::default()).await?;
    let mut addresses = Vec::from_iter(list.members.iter().filter_map(|it| address_of(it, has_tls)));
    addresses.sort_unstable();
    addresses.dedup();
    Ok((list.header.unwrap_or_default().cluster_id, addresses))
}
