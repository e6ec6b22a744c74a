//! The exhaustive types of `bramah-metrics`.

fn kind(value: &bramah_metrics::Kind) {
    use bramah_metrics::Kind as Type;
    let (Type::Counter | Type::Gauge | Type::Histogram) = value;
}
