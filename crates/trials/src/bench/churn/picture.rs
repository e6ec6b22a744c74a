//! Draws the sizes over time, with a panel for each measure.

use super::sizes::{Measure, Sizes};

const WIDTH: f64 = 300.0;
const HEIGHT: f64 = 130.0;
/// The distance between the corners of two panels.
const COLUMN: f64 = 370.0;
const ROW: f64 = 190.0;
/// Each line has this many points at most, and each point is the peak of its samples.
const POINTS: usize = 120;
/// By the beginning of a process's name.
const COLOURS: [(&str, &str); 4] =
    [("replica", "#1f6feb"), ("agent", "#1a7f37"), ("proxy", "#bc4c00"), ("cell proxy", "#8250df")];

pub(super) fn draw(sizes: &Sizes) -> String {
    let panels = String::from_iter((0..).zip(Measure::ALL).map(|(place, measure): (u8, _)| {
        let left = 50.0 + f64::from(place % 2) * COLUMN;
        let top = 30.0 + f64::from(place / 2) * ROW;
        format!("<g transform=\"translate({left} {top})\">\n{}</g>\n", panel(sizes, measure))
    }));
    let legend = String::from_iter((0..).zip(COLOURS).map(|(place, (name, colour))| {
        format!("<text x=\"{}\" y=\"400\" fill=\"{colour}\">{name}</text>\n", 50 + place * 80)
    }));
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 750 415\" font-family=\"sans-serif\" font-size=\"12\">\n\
         <rect width=\"750\" height=\"415\" fill=\"#fff\"/>\n{panels}{legend}</svg>\n"
    )
}

fn panel(sizes: &Sizes, measure: Measure) -> String {
    let lines = || sizes.0.iter().filter(|((of, _), _)| *of == measure);
    let samples = || lines().flat_map(|(_, line)| line);
    let end = samples().map(|(seconds, _)| *seconds).fold(1.0, f64::max);
    let most = samples().map(|(_, value)| *value).fold(1.0, f64::max);
    let step = 10_f64.powf(most.log10().floor()) / 2.0;
    let top = (most / step).ceil() * step;
    let drawn = String::from_iter(lines().map(|((_, name), line)| {
        let colour =
            COLOURS.iter().find(|(kind, _)| name.starts_with(kind)).map_or("#000", |(_, colour)| colour);
        let points = Vec::from_iter(line.chunks(line.len().div_ceil(POINTS)).map(|samples| {
            let peak = samples.iter().map(|(_, value)| *value).fold(0.0, f64::max);
            format!("{:.1},{:.1}", samples[0].0 / end * WIDTH, (1.0 - peak / top) * HEIGHT)
        }));
        format!("<polyline fill=\"none\" stroke=\"{colour}\" points=\"{}\"/>\n", points.join(" "))
    }));
    let below = HEIGHT + 16.0;
    format!(
        "<text y=\"-10\" font-weight=\"bold\">{}</text>\n\
         <rect width=\"{WIDTH}\" height=\"{HEIGHT}\" fill=\"none\" stroke=\"#d0d7de\"/>\n\
         <g text-anchor=\"end\"><text x=\"-6\" y=\"8\">{top:.0}</text><text x=\"-6\" y=\"{HEIGHT}\">0</text>\
         <text x=\"{WIDTH}\" y=\"{below}\">{:.0} min</text></g>\n{drawn}",
        measure.title(),
        end / 60.0
    )
}
