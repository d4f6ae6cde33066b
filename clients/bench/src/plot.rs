//! Plots the latencies of all regions as SVG.
//!
//! Each region has a panel with one cumulative distribution per kind of transaction. The time axis
//! is logarithmic and the same in all panels. Each measurement has a row of panels.

use std::collections::BTreeSet;
use std::fmt::Write;

use crate::BenchOptions;
use crate::report::{ActionReport, Measurement};

const PANEL_WIDTH: f64 = 360.0;
const PANEL_HEIGHT: f64 = 260.0;
const MARGIN_LEFT: f64 = 48.0;
const MARGIN_TOP: f64 = 128.0;
const MARGIN_BOTTOM: f64 = 48.0;
const GAP: f64 = 40.0;
/// The minimum width of the picture, which leaves room for the heading and the legend even with a
/// single panel.
const MINIMUM_WIDTH: f64 = 900.0;
const TITLE: &str = "Transaction latency by client region (cumulative distribution)";
/// The percentages that get a horizontal grid line.
const MARKS: [f64; 5] = [0.0, 25.0, 50.0, 75.0, 100.0];
/// Two successive operations share a colour. One of them is dashed, so that they can be told apart.
const COLOURS: [&str; 3] = ["#1f77b4", "#d62728", "#2ca02c"];

/// The operation, colour and dash pattern of a curve.
type Style = (&'static str, &'static str, &'static str);

/// Maps milliseconds to an x coordinate in a panel. The bounds are base-10 logarithms.
struct Scale {
    least: f64,
    most: f64,
}

impl Scale {
    /// Creates the narrowest scale whose bounds are powers of ten and that contains all latencies
    /// in `runs`.
    fn around(runs: &[(String, &Measurement)]) -> Scale {
        let curves =
            runs.iter().flat_map(|(_, run)| &run.regions).flat_map(|one| one.curves.values());
        let times: Vec<f64> = curves.flatten().map(|(milliseconds, _)| *milliseconds).collect();
        let least = times.iter().copied().fold(f64::INFINITY, f64::min).clamp(0.01, 1_000.0);
        let most = times.iter().copied().fold(0.0, f64::max).clamp(least * 1.01, 1e6);
        Scale { least: least.log10().floor(), most: most.log10().ceil() }
    }

    fn place(&self, milliseconds: f64) -> f64 {
        let logarithm = milliseconds.max(1e-3).log10().clamp(self.least, self.most);
        PANEL_WIDTH * (logarithm - self.least) / (self.most - self.least)
    }
}

fn height_of(percent: f64) -> f64 {
    PANEL_HEIGHT * (1.0 - percent / 100.0)
}

/// Returns the SVG document.
pub(crate) fn draw(report: &ActionReport, options: &BenchOptions) -> String {
    let runs = report.measurements();
    let scale = Scale::around(&runs);
    let reports = runs.iter().flat_map(|(_, run)| &run.regions);
    let operations: BTreeSet<_> = reports.flat_map(|one| one.curves.keys().copied()).collect();
    let styles = operations.iter().enumerate().map(|(index, operation)| {
        let is_dashed = index % 2 == 0 && index + 1 < operations.len();
        (*operation, COLOURS[index / 2 % COLOURS.len()], if is_dashed { "5 4" } else { "" })
    });
    let styles: Vec<Style> = styles.collect();
    let panels = runs.first().map_or(0, |(_, run)| run.regions.len()) as f64;
    let width = (MARGIN_LEFT + panels * (PANEL_WIDTH + GAP)).max(MINIMUM_WIDTH);
    let row_height = MARGIN_TOP + PANEL_HEIGHT + MARGIN_BOTTOM;
    let height = row_height * runs.len() as f64;
    let mut out = String::new();
    // Writing to a string cannot fail.
    let _ = write!(
        out,
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{width}\" height=\"{height}\" \
         font-family=\"sans-serif\" font-size=\"12\">\n\
         <title>{TITLE}</title>\n\
         <rect width=\"100%\" height=\"100%\" fill=\"white\"/>\n"
    );
    for (index, (title, run)) in runs.iter().enumerate() {
        let _ = writeln!(out, "<g transform=\"translate(0 {})\">", index as f64 * row_height);
        heading(&mut out, title, run, options);
        legend(&mut out, &styles);
        curves(&mut out, run, &scale, &styles);
        out.push_str("</g>\n");
    }
    out + "</svg>\n"
}

fn curves(out: &mut String, report: &Measurement, scale: &Scale, styles: &[Style]) {
    for (index, region) in report.regions.iter().enumerate() {
        let left = MARGIN_LEFT + index as f64 * (PANEL_WIDTH + GAP);
        let _ = writeln!(out, "<g transform=\"translate({left} {MARGIN_TOP})\">");
        axes(out, scale, region.region.as_deref().unwrap_or_default(), index == 0);
        for (operation, colour, dashes) in styles {
            let Some(curve) = region.curves.get(operation) else { continue };
            let points: Vec<String> = curve
                .iter()
                .map(|(time, percent)| {
                    format!("{:.1},{:.1}", scale.place(*time), height_of(*percent))
                })
                .collect();
            let _ = writeln!(
                out,
                "<polyline points=\"{}\" fill=\"none\" stroke=\"{colour}\" stroke-width=\"2\" \
                 stroke-dasharray=\"{dashes}\"/>",
                points.join(" ")
            );
        }
        out.push_str("</g>\n");
    }
}

/// The title, and the parameters that are needed to repeat the run.
fn heading(out: &mut String, title: &str, report: &Measurement, options: &BenchOptions) {
    let _ = writeln!(
        out,
        "<text x=\"{MARGIN_LEFT}\" y=\"26\" font-size=\"16\" font-weight=\"bold\">{TITLE}</text>"
    );
    let (first, committed) = (&report.regions[0], report.committed_per_second());
    let lines = [
        format!("{title}, {}, {}", crate::text::load(first), options.workload_flags()),
        format!(
            "{committed:.0}/s committed over {:.1} s, seed {}, server {}",
            first.measured_seconds, first.seed, first.server_version
        ),
    ];
    for (y, line) in [46, 62].into_iter().zip(lines) {
        let _ = writeln!(
            out,
            "<text x=\"{MARGIN_LEFT}\" y=\"{y}\" fill=\"#444\">{}</text>",
            escaped(&line)
        );
    }
}

fn legend(out: &mut String, styles: &[Style]) {
    for (index, (operation, colour, dashes)) in styles.iter().enumerate() {
        let left = MARGIN_LEFT + index as f64 * 140.0;
        let _ = writeln!(
            out,
            "<line x1=\"{left}\" y1=\"86\" x2=\"{}\" y2=\"86\" stroke=\"{colour}\" stroke-width=\"2\" \
             stroke-dasharray=\"{dashes}\"/><text x=\"{}\" y=\"90\">{operation}</text>",
            left + 26.0,
            left + 32.0
        );
    }
}

fn axes(out: &mut String, scale: &Scale, region: &str, is_first: bool) {
    let _ = writeln!(
        out,
        "<text x=\"0\" y=\"-10\" font-weight=\"bold\">{}</text>\n\
         <rect width=\"{PANEL_WIDTH}\" height=\"{PANEL_HEIGHT}\" fill=\"none\" stroke=\"#888\"/>",
        escaped(region)
    );
    for percent in MARKS {
        let y = height_of(percent);
        let _ = writeln!(out, "<path d=\"M0 {y}H{PANEL_WIDTH}\" stroke=\"#ddd\"/>");
        if is_first {
            let _ = writeln!(
                out,
                "<text x=\"-6\" y=\"{}\" text-anchor=\"end\">{percent} %</text>",
                y + 4.0
            );
        }
    }
    let mut decade = scale.least;
    while decade <= scale.most {
        for (factor, is_labelled) in [(1.0, true), (2.0, false), (5.0, false)] {
            let time = 10f64.powf(decade) * factor;
            if time.log10() > scale.most + 1e-9 {
                break;
            }
            let x = scale.place(time);
            let colour = if is_labelled { "#bbb" } else { "#eee" };
            let _ = writeln!(out, "<path d=\"M{x:.1} 0V{PANEL_HEIGHT}\" stroke=\"{colour}\"/>");
            if is_labelled {
                let _ = writeln!(
                    out,
                    "<text x=\"{x:.1}\" y=\"{}\" text-anchor=\"middle\">{time}</text>",
                    PANEL_HEIGHT + 16.0
                );
            }
        }
        decade += 1.0;
    }
    let _ = writeln!(
        out,
        "<text x=\"{}\" y=\"{}\" text-anchor=\"middle\">milliseconds</text>",
        PANEL_WIDTH / 2.0,
        PANEL_HEIGHT + 34.0
    );
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}
