//! The exhaustive types of `bramah-cell`.

fn barrier(value: &bramah_cell::Barrier) {
    let bramah_cell::Barrier { index: _, lapsed: _, granted_ms: _ } = value;
}

fn begun(value: &bramah_cell::Begun) {
    let bramah_cell::Begun { revision: _, gap: _ } = value;
}

fn cell_config(value: &bramah_cell::CellConfig) {
    let bramah_cell::CellConfig {
        cell: _,
        replica: _,
        data: _,
        members: _,
        bootstrap: _,
        replace: _,
        join: _,
        peers_listen: _,
        tuning: _,
    } = value;
}

fn change(value: &bramah_cell::Change) {
    use bramah_cell::Change as Type;
    let (Type::Add { id: _, member: _ }
    | Type::Promote { ids: _ }
    | Type::Demote { ids: _ }
    | Type::Remove { ids: _ }
    | Type::Replace { old: _, new: _, member: _ }
    | Type::SetAddress { id: _, member: _ }
    | Type::Voters { ids: _ }) = value;
}

fn delivery(value: &bramah_cell::Delivery) {
    let bramah_cell::Delivery { event: _, watches: _, own: _ } = value;
}

fn digest(value: &bramah_cell::Digest) {
    let bramah_cell::Digest { index: _, digest: _ } = value;
}

fn interest(value: &bramah_cell::Interest) {
    let bramah_cell::Interest { number: _, path: _, subtree: _, kinds: _, after: _ } = value;
}

fn leadership(value: &bramah_cell::Leadership) {
    let bramah_cell::Leadership { term: _, leader: _, here: _, role: _, elections: _ } = value;
}

fn lease_renewal(value: &bramah_cell::LeaseRenewal) {
    let bramah_cell::LeaseRenewal { lapsed: _, granted_ms: _ } = value;
}

fn log_options(value: &bramah_cell::LogOptions) {
    let bramah_cell::LogOptions {
        segment_bytes: _,
        cache_bytes: _,
        read_bytes: _,
        queue_bytes: _,
        retry_interval: _,
        mark_delay: _,
    } = value;
}

fn member(value: &bramah_cell::Member) {
    let bramah_cell::Member { peer_address: _, client_address: _ } = value;
}

fn outcomes(value: &bramah_cell::Outcomes) {
    let bramah_cell::Outcomes { list: _, tried_before: _ } = value;
}

fn peer_report(value: &bramah_cell::PeerReport) {
    use bramah_cell::PeerReport as Type;
    let (Type::Given(_) | Type::Unsupported | Type::Unreachable) = value;
}

fn propose_error(value: &bramah_cell::ProposeError) {
    use bramah_cell::ProposeError as Type;
    let (Type::Overloaded { waiting: _, retry_after_ms: _ }
    | Type::TooLarge { bytes: _, limit: _ }
    | Type::NoSpace { free: _, needed: _ }
    | Type::NoLeader { waited: _, members: _ }
    | Type::NotLeader
    | Type::Deadline { waited: _, members: _ }
    | Type::LeaderLost
    | Type::Uncertain(_)
    | Type::Unreadable { why: _ }
    | Type::Stopping { why: _, under_way: _ }) = value;
}

fn start_error(value: &bramah_cell::StartError) {
    use bramah_cell::StartError as Type;
    let (Type::Config(_)
    | Type::Folder(_)
    | Type::Log(_)
    | Type::Snapshot(_)
    | Type::Listen { address: _, error: _ }
    | Type::Engine(_)
    | Type::NobodyToJoin { asked: _, waited: _ }
    | Type::AlreadyVotes { replica: _ }
    | Type::RemovedReplica { replica: _ }
    | Type::OtherFounders(_)
    | Type::NotBootstrapped(_)) = value;
}

fn status(value: &bramah_cell::Status) {
    let bramah_cell::Status {
        cell: _,
        cell_id: _,
        replica: _,
        leadership: _,
        last_log_index: _,
        committed_index: _,
        applied_index: _,
        snapshot_index: _,
        purged_index: _,
        version: _,
        newest_version: _,
        revision: _,
        nodes: _,
        sessions: _,
        log_bytes: _,
        snapshot_bytes: _,
        disk_free_bytes: _,
        sync_time: _,
        uptime: _,
        members: _,
        voter_sets: _,
        trouble: _,
    } = value;
}

fn told(value: &bramah_cell::Told) {
    let bramah_cell::Told { events: _, lagged: _, own_lagged: _, revision: _ } = value;
}

fn too_many_watches(value: &bramah_cell::TooManyWatches) {
    let bramah_cell::TooManyWatches { watches: _, own: _ } = value;
}

fn tuning(value: &bramah_cell::Tuning) {
    let bramah_cell::Tuning {
        heartbeat: _,
        election_min: _,
        election_max: _,
        snapshot_log_bytes: _,
        log_keep_bytes: _,
        batches_in_flight: _,
        queue_requests: _,
        queue_bytes: _,
        max_peer_connections: _,
        founding_wait: _,
        digest_interval: _,
        slow_disk: _,
        newest_version: _,
        events_kept: _,
        events_kept_bytes: _,
        log: _,
    } = value;
}

fn watch_counts(value: &bramah_cell::WatchCounts) {
    let bramah_cell::WatchCounts { followers: _, lagging: _, watches: _, gaps: _ } = value;
}

fn world(value: &bramah_cell::World) {
    let bramah_cell::World { disk: _, transport: _, clock: _ } = value;
}

fn consensus_encoded_batch(value: &bramah_cell::consensus::EncodedBatch) {
    let bramah_cell::consensus::EncodedBatch(_) = value;
}

fn consensus_type_config(value: &bramah_cell::consensus::TypeConfig) {
    let bramah_cell::consensus::TypeConfig {} = value;
}

fn data_folder_entrance(value: &bramah_cell::data_folder::Entrance) {
    use bramah_cell::data_folder::Entrance as Type;
    let (Type::Founding | Type::Joining | Type::Replacing) = value;
}

fn disk_access(value: &bramah_cell::disk::Access) {
    use bramah_cell::disk::Access as Type;
    let (Type::Read | Type::Write | Type::Create) = value;
}

fn disk_real_disk(value: &bramah_cell::disk::RealDisk) {
    let bramah_cell::disk::RealDisk = value;
}

fn disk_turn(value: &bramah_cell::disk::Turn) {
    use bramah_cell::disk::Turn as Type;
    let (Type::Again | Type::Wait | Type::WaitAtMost(_) | Type::Done) = value;
}

fn disk_simulated_fate(value: &bramah_cell::disk::simulated::Fate) {
    use bramah_cell::disk::simulated::Fate as Type;
    let (Type::Keep | Type::Lose | Type::Torn(_) | Type::Version(_)) = value;
}

fn disk_simulated_no_faults(value: &bramah_cell::disk::simulated::NoFaults) {
    let bramah_cell::disk::simulated::NoFaults = value;
}

fn disk_simulated_operation(value: &bramah_cell::disk::simulated::Operation<'_>) {
    let bramah_cell::disk::simulated::Operation { serial: _, kind: _, path: _ } = value;
}

fn disk_simulated_power_cut(value: &bramah_cell::disk::simulated::PowerCut) {
    let bramah_cell::disk::simulated::PowerCut = value;
}

fn disk_simulated_unsynced_piece(value: &bramah_cell::disk::simulated::UnsyncedPiece) {
    let bramah_cell::disk::simulated::UnsyncedPiece { path: _, offset: _, versions: _ } = value;
}

fn disk_simulated_verdict(value: &bramah_cell::disk::simulated::Verdict) {
    use bramah_cell::disk::simulated::Verdict as Type;
    let (Type::Proceed
    | Type::Fail(_)
    | Type::FailInPart { error: _, landed: _ }
    | Type::CutPower { done: _ }
    | Type::Pretend
    | Type::Flip { byte: _, bit: _ }) = value;
}

fn log_identity(value: &bramah_cell::log::Identity) {
    let bramah_cell::log::Identity { cell_id: _, replica: _ } = value;
}

fn log_log_counts(value: &bramah_cell::log::LogCounts) {
    let bramah_cell::log::LogCounts { syncs: _, written_bytes: _ } = value;
}

fn log_space(value: &bramah_cell::log::Space) {
    use bramah_cell::log::Space as Type;
    let (Type::Enough | Type::Short { free: _, needed: _ }) = value;
}

fn probe_standing(value: &bramah_cell::probe::Standing) {
    use bramah_cell::probe::Standing as Type;
    let (Type::NotMember | Type::Learner | Type::Voter | Type::Removed) = value;
}

fn recovery_owner(value: &bramah_cell::recovery::Owner) {
    let bramah_cell::recovery::Owner { cell: _, cell_id: _, replica: _ } = value;
}

fn recovery_restored(value: &bramah_cell::recovery::Restored) {
    let bramah_cell::recovery::Restored { cell: _, replica: _, member: _ } = value;
}

fn recovery_succession(value: &bramah_cell::recovery::Succession) {
    let bramah_cell::recovery::Succession { owner: _, before: _ } = value;
}

fn recovery_surviving_data(value: &bramah_cell::recovery::SurvivingData) {
    let bramah_cell::recovery::SurvivingData {
        owner: _,
        members: _,
        last_index: _,
        last_term: _,
        committed_index: _,
        nodes: _,
        revision: _,
        incomplete: _,
    } = value;
}

fn spans_ended_spans(value: &bramah_cell::spans::EndedSpans) {
    let bramah_cell::spans::EndedSpans { spans: _, dropped: _ } = value;
}

fn spans_span(value: &bramah_cell::spans::Span) {
    let bramah_cell::spans::Span {
        context: _,
        parent: _,
        name: _,
        kind: _,
        began: _,
        ended: _,
        attributes: _,
        error: _,
    } = value;
}

fn spans_span_kind(value: &bramah_cell::spans::SpanKind) {
    use bramah_cell::spans::SpanKind as Type;
    let (Type::Internal | Type::Server | Type::Client) = value;
}

fn spans_span_value(value: &bramah_cell::spans::SpanValue) {
    use bramah_cell::spans::SpanValue as Type;
    let (Type::Text(_) | Type::Number(_)) = value;
}
