//! The measured figures of the README and the manual. They are in one file, from which the tables and the chart are made.

mod measurement;
mod chart;
mod tables;
mod quotes;

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use serde_json::{Value, json};

pub use self::measurement::Measurement;

const DATA: &str = "docs/figures.json";
const CHART: &str = "docs/pictures/beside-etcd.svg";
const PAGES: [&str; 3] = ["README.md", "docs/benchmarks.md", "docs/benchmarks-kubernetes.md"];

fn read(root: &Path, file: &str) -> Result<String> {
    fs::read_to_string(root.join(file)).with_context(|| format!("cannot read {file}"))
}

fn data(root: &Path) -> Result<Value> {
    serde_json::from_str(&read(root, DATA)?).with_context(|| format!("{DATA} is malformed"))
}

/// Replaces these measurements in the data file. `method` says how they were made.
pub fn record(root: &Path, measured: &[(&str, Measurement)], method: &Value) -> Result<()> {
    let mut data = data(root)?;
    for (key, measurement) in measured {
        data[key] = measurement.to_json();
        data[key]["method"] = method.clone();
    }
    store(root, &data)
}

/// Replaces what the pages quote from the run that has these arguments of `cargo xtask bench`.
pub fn record_report(root: &Path, arguments: &str, measure: impl FnOnce() -> Result<Value>) -> Result<()> {
    let known = data(root)?;
    let runs = || {
        known
            .as_object()
            .into_iter()
            .flatten()
            .filter_map(|(name, it)| Some((name, it["method"]["arguments"].as_str()?)))
    };
    let (run, _) = runs().find(|(_, known)| *known == arguments).with_context(|| {
        format!(
            "{DATA} has only runs with these arguments:{}",
            String::from_iter(runs().map(|(_, it)| format!("\n  {it}")))
        )
    })?;
    let report = measure()?;
    let mut quoted = json!({});
    for pointer in
        quotes::pointers(&PAGES.iter().map(|page| read(root, page)).collect::<Result<String>>()?, run)
    {
        let value = report
            .pointer(pointer)
            .and_then(Value::as_f64)
            .with_context(|| format!("the report lacks {pointer}"))?;
        quoted[pointer] = json!((value * 1_000.0).round() / 1_000.0);
    }
    let mut data = data(root)?;
    data[run] = json!({ "method": { "arguments": arguments, "cores": std::thread::available_parallelism()? }, "quoted": quoted });
    store(root, &data)
}

fn store(root: &Path, data: &Value) -> Result<()> {
    let lines =
        data.as_object().context("no measurements")?.iter().map(|(key, one)| format!("  \"{key}\": {one}"));
    fs::write(root.join(DATA), format!("{{\n{}\n}}\n", Vec::from_iter(lines).join(",\n")))?;
    write(root)
}

/// Each file that shows figures, with the contents that it should have.
fn generated(root: &Path) -> Result<Vec<(&'static str, String)>> {
    let data = data(root)?;
    let mut files = vec![(CHART, chart::draw(&data))];
    for page in PAGES {
        let text = tables::filled(&read(root, page)?, &data).and_then(|text| quotes::filled(&text, &data));
        files.push((page, text.with_context(|| page)?));
    }
    Ok(files)
}

pub fn write(root: &Path) -> Result<()> {
    generated(root)?.into_iter().try_for_each(|(file, text)| Ok(fs::write(root.join(file), text)?))
}

pub fn problems(root: &Path) -> Result<Vec<String>> {
    let outdated =
        generated(root)?.into_iter().filter(|(file, text)| read(root, file).ok().as_ref() != Some(text));
    Ok(outdated
        .map(|(file, _)| format!("{file}:1: its figures differ from {DATA}: run `cargo xtask docs`"))
        .collect())
}
