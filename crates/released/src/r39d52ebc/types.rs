//! Patterns that list every field or variant of each new exhaustive public type.

fn scope(value: &bramah_machine::mirror::Scope) {
    use bramah_machine::mirror::Scope as Type;
    let (Type::Tree(_) | Type::Keys(_)) = value;
}
