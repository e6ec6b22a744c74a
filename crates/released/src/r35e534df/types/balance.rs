//! The exhaustive types of `bramah-balance`.

fn budget_settings(value: &bramah_balance::BudgetSettings) {
    let bramah_balance::BudgetSettings { per_call: _, per_second: _, window: _ } = value;
}

fn give_up(value: &bramah_balance::GiveUp) {
    use bramah_balance::GiveUp as Type;
    let (Type::Tries { tries: _ } | Type::Deadline | Type::Budget) = value;
}

fn hedge_settings(value: &bramah_balance::HedgeSettings) {
    let bramah_balance::HedgeSettings { quantile: _, per_call: _, earliest: _, answers: _ } = value;
}

fn instance(value: &bramah_balance::Instance) {
    let bramah_balance::Instance { id: _, weight: _, zone: _, address: _, healthy: _ } = value;
}

fn load_settings(value: &bramah_balance::LoadSettings) {
    let bramah_balance::LoadSettings { latency_decay: _, failure_lasts: _ } = value;
}

fn outcome(value: &bramah_balance::Outcome) {
    use bramah_balance::Outcome as Type;
    let (Type::Success | Type::Failure | Type::Cancelled) = value;
}

fn outlier_settings(value: &bramah_balance::OutlierSettings) {
    let bramah_balance::OutlierSettings {
        failures_in_a_row: _,
        interval: _,
        ejection: _,
        longest_ejection: _,
        most_ejected: _,
        rate_calls: _,
        rate_instances: _,
        rate_deviations: _,
    } = value;
}

fn pick_context(value: &bramah_balance::PickContext<'_>) {
    let bramah_balance::PickContext { now: _, key: _, avoid: _ } = value;
}

fn retry(value: &bramah_balance::Retry) {
    let bramah_balance::Retry { begin: _, deadline: _ } = value;
}

fn settings(value: &bramah_balance::Settings) {
    let bramah_balance::Settings {
        policy: _,
        load: _,
        outliers: _,
        slow_start: _,
        panic_below: _,
        picks_maintain: _,
    } = value;
}

fn slow_start(value: &bramah_balance::SlowStart) {
    let bramah_balance::SlowStart { window: _, aggression: _, least_share: _ } = value;
}

fn try_settings(value: &bramah_balance::TrySettings) {
    let bramah_balance::TrySettings { tries: _, each: _, first_pause: _, longest_pause: _ } = value;
}
