//! Patterns that list every field or variant of each new exhaustive public type.

fn backend(value: &bramah_routes::Backend) {
    use bramah_routes::Backend as Type;
    let (Type::Service { service: _, tag: _ } | Type::Leader(_) | Type::Address(_)) = value;
}

fn hash_key(value: &bramah_routes::HashKey) {
    use bramah_routes::HashKey as Type;
    let (Type::Header(_) | Type::Cookie(_) | Type::Source) = value;
}

fn holding(value: &bramah_machine::mirror::Holding) {
    use bramah_machine::mirror::Holding as Type;
    let Type { source: _, history: _, target: _, tenure: _ } = value;
}

fn tenure(value: &bramah_machine::mirror::Tenure) {
    use bramah_machine::mirror::Tenure as Type;
    let (Type::Mirrored | Type::Mounted | Type::Promoted(_) | Type::Switched(_) | Type::FailedOver(_)) =
        value;
}

fn declaration(value: &bramah_machine::mirror::Declaration) {
    use bramah_machine::mirror::Declaration as Type;
    let Type { cell: _, history: _, holdings: _, seen: _ } = value;
}

fn note_progress(value: &bramah_machine::mirror::NoteProgress) {
    use bramah_machine::mirror::NoteProgress as Type;
    let Type { cell: _, progress: _ } = value;
}

fn progress(value: &bramah_machine::mirror::Progress) {
    use bramah_machine::mirror::Progress as Type;
    let Type { history: _, timeline: _, revision: _, key_revision: _, lock_ttl: _ } = value;
}

fn order(value: &bramah_etcd::moving::Order) {
    use bramah_etcd::moving::Order as Type;
    let (Type::Follow { addresses: _ }
    | Type::Switch { force: _, no_root_certificate: _, bcrypt_cost: _ }
    | Type::SwitchBack { bcrypt_cost: _ }
    | Type::Finish { discard: _, force: _ }) = value;
}

fn standing(value: &bramah_etcd::moving::Standing) {
    use bramah_etcd::moving::Standing as Type;
    let (Type::Closed(_) | Type::Open | Type::Blocked | Type::Abandoned | Type::Foreign) = value;
}

fn failed(value: &bramah_etcd::moving::Failed) {
    use bramah_etcd::moving::Failed as Type;
    let (Type::NotDone(_) | Type::Unknown(_) | Type::Refused(_)) = value;
}

fn reliance(value: &bramah_etcd::moving::fence::Reliance) {
    use bramah_etcd::moving::fence::Reliance as Type;
    let Type { replicas: _, lock_ttl: _, is_outdated: _ } = value;
}

fn phase(value: &bramah_etcd::moving::Phase) {
    use bramah_etcd::moving::Phase as Type;
    let (Type::Copying
    | Type::Following
    | Type::Preparing
    | Type::Switching
    | Type::Leading
    | Type::Draining
    | Type::Opening
    | Type::Alone
    | Type::Restored
    | Type::Discarded
    | Type::Unfenced
    | Type::Returning) = value;
}
