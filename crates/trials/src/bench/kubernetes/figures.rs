//! The results: one column of named figures for each run.

use serde_json::{Value, json};

#[derive(Default)]
pub(super) struct Figures {
    pub(super) title: String,
    pub(super) rows: Vec<(String, f64)>,
    /// Why the run ended early, or what its verification found.
    pub(super) failure: Option<String>,
}

impl Figures {
    pub(super) fn add(&mut self, name: impl Into<String>, value: f64) {
        self.rows.push((name.into(), value));
    }

    fn get(&self, name: &str) -> f64 {
        self.rows.iter().find(|(known, _)| known == name).map_or(f64::NAN, |(_, value)| *value)
    }
}

/// Two columns get a third with their ratio.
pub(super) fn table(columns: &[Figures]) -> String {
    let row = |name: &str, mut cells: Vec<String>, ratio: String| {
        cells.extend((columns.len() == 2).then_some(ratio));
        cells.iter().fold(format!("{name:<48}"), |line, cell| format!("{line} {cell:>15}"))
    };
    let mut lines =
        vec![row("", columns.iter().map(|column| column.title.clone()).collect(), "ratio".into())];
    for (name, _) in
        columns.iter().map(|column| &column.rows).max_by_key(|rows| rows.len()).into_iter().flatten()
    {
        let values: Vec<f64> = columns.iter().map(|column| column.get(name)).collect();
        lines.push(row(
            name,
            values.iter().copied().map(cell).collect(),
            cell(values[values.len() - 1] / values[0]),
        ));
    }
    lines.extend(columns.iter().map(|Figures { title, failure, .. }| match failure {
        Some(failure) => format!("{title}: FAILED: {failure}"),
        None => format!("{title}: verified"),
    }));
    lines.join("\n")
}

fn cell(value: f64) -> String {
    let digits = if value >= 100.0 || value.fract() == 0.0 { 0 } else { 2 };
    if value.is_finite() { format!("{value:.digits$}") } else { "-".to_owned() }
}

pub(super) fn json(columns: &[Figures]) -> Value {
    let object = |column: &Figures| json!({ "figures": Value::from_iter(column.rows.iter().cloned()), "failure": column.failure });
    columns.iter().map(|column| (column.title.clone(), object(column))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_run_keeps_the_figures_that_it_has() {
        let failed =
            Figures { title: "a".into(), rows: vec![("x".into(), 4.0)], failure: Some("lost".into()) };
        let whole =
            Figures { title: "b".into(), rows: vec![("x".into(), 1.0), ("y".into(), 2.5)], failure: None };
        let words = Vec::from_iter(table(&[failed, whole]).split_whitespace()).join(" ");
        assert_eq!(words, "a b ratio x 4 1 0.25 y - 2.50 - a: FAILED: lost b: verified");
    }
}
