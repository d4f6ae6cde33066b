//! Line charts over time, or over offered load.
//!
//! Positions are percentages of the plot, so a chart fits any window without scaling its text.

use std::fmt::{self, Write};
use std::time::Duration;

use crate::page::{self, MAX_ROWS};
use crate::text::{Escaped, label, number, omitted};
use crate::timeline::Interval;
use crate::{Fault, Table, Timeline};

const MAX_SERIES: usize = COLOURS;
const MAX_POINTS: usize = 160;
/// The number of colours in `style.css`.
pub(crate) const COLOURS: usize = 12;
/// With fewer commits in an interval, a line shows mostly noise. Its intervals are then made
/// longer, as long as `MIN_POINTS` of them remain.
const MIN_COMMITS_PER_POINT: u64 = 20;
const MIN_POINTS: usize = 30;
/// The names of faults take up to this many rows above a chart. `style.css` has the room for each number.
const LABEL_ROWS: usize = 3;
const LABEL_PIXELS: usize = 16;
/// The least width of a fault's name.
const LABEL_PERCENT: f64 = 18.0;

/// Maps values to percentages of an axis.
pub(crate) enum Scale {
    /// From zero to `top`, with a tick at each multiple of `step`.
    Linear { top: f64, step: f64 },
    /// Between two powers of ten, which are given by their exponents.
    Logarithmic { low: i32, high: i32 },
}

impl Scale {
    fn linear(values: impl Iterator<Item = f64>) -> Scale {
        let highest = values.fold(1.0, f64::max);
        let step = tick_step(highest);
        Scale::Linear { top: (highest / step).ceil() * step, step }
    }

    pub(crate) fn logarithmic(values: impl Iterator<Item = f64>) -> Scale {
        let exponents = values.filter(|value| *value > 0.0).map(|value| {
            let exponent = value.log10().clamp(-3.0, 7.0).floor() as i32;
            (exponent, exponent + 1)
        });
        let (low, high) = exponents.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1))).unwrap_or((0, 1));
        Scale::Logarithmic { low, high }
    }

    pub(crate) fn percent(&self, value: f64) -> f64 {
        let share = match *self {
            Scale::Linear { top, .. } => value / top,
            Scale::Logarithmic { low, high } => {
                (value.log10() - f64::from(low)) / f64::from(high - low)
            }
        };
        if share.is_nan() { 0.0 } else { share.clamp(0.0, 1.0) * 100.0 }
    }

    pub(crate) fn ticks(&self) -> Vec<f64> {
        match *self {
            Scale::Linear { top, step } => {
                let last = (top / step + 1e-6).min(10.0) as u32;
                (0..=last).map(|index| f64::from(index) * step).collect()
            }
            Scale::Logarithmic { low, high } if high - low <= 2 => {
                let decade = |at| [1.0, 2.0, 5.0].map(|factor| factor * 10_f64.powi(at));
                (low..high).flat_map(decade).chain([10_f64.powi(high)]).collect()
            }
            Scale::Logarithmic { low, high } => (low..=high).map(|at| 10_f64.powi(at)).collect(),
        }
    }
}

/// A round number that divides `range` into at most five parts.
fn tick_step(range: f64) -> f64 {
    let power = 10_f64.powf((range / 5.0).log10().floor());
    let steps = [power, 2.0 * power, 5.0 * power];
    steps.into_iter().find(|step| range <= 5.0 * step).unwrap_or(10.0 * power)
}

struct Line<'a> {
    name: &'a str,
    colour: usize,
    /// A dashed line belongs to the solid line of its colour, and is not in the legend.
    is_dashed: bool,
    /// Positions on the horizontal axis, and values. A missing value interrupts the line.
    points: Vec<(f64, Option<f64>)>,
}

fn values<'a>(lines: &'a [Line<'a>]) -> impl Iterator<Item = f64> {
    lines.iter().flat_map(|line| &line.points).filter_map(|(_, value)| *value)
}

/// Draws throughput, latency and failures, and lists the faults.
pub(crate) fn timelines(
    out: &mut String,
    series: &[(String, Timeline)],
    faults: &[Fault],
) -> fmt::Result {
    let ends = series.iter().map(|(_, timeline)| timeline.end);
    let end = ends.chain(faults.iter().map(|fault| fault.to)).max().unwrap_or_default();
    let end = end.as_secs_f64().max(1e-3);
    let (mut commits, mut latencies, mut failures) = (Vec::new(), Vec::new(), Vec::new());
    for (colour, (name, timeline)) in series.iter().take(MAX_SERIES).enumerate() {
        let spans = spans(timeline, end);
        let line = |is_dashed, value: fn(&Interval, f64) -> Option<f64>| {
            let points = spans
                .iter()
                .map(|(from, to, interval)| ((from + to) / 2.0, value(interval, to - from)));
            Line { name, colour, is_dashed, points: points.collect() }
        };
        commits.push(line(false, |one, seconds| Some(one.committed as f64 / seconds)));
        latencies.push(line(false, |one, _| one.quantile_ms(0.5)));
        latencies.push(line(true, |one, _| one.quantile_ms(0.99)));
        failures.push(line(false, |one, seconds| Some(one.failed as f64 / seconds)));
        if timeline.intervals.iter().any(|one| one.unknown > 0) {
            failures.push(line(true, |one, seconds| Some(one.unknown as f64 / seconds)));
        }
    }
    let axis = Axis { end, unit: time_unit(end), faults };
    let note = "Commits per second";
    axis.chart(out, "Throughput", note, &commits, &Scale::linear(values(&commits)))?;
    let note = "Milliseconds, logarithmic. Solid: p50. Dashed: p99. Gap: no commit.";
    axis.chart(out, "Latency", note, &latencies, &Scale::logarithmic(values(&latencies)))?;
    if values(&failures).any(|rate| rate > 0.0) {
        let note = "Transactions per second. Solid: failed. Dashed: outcome unknown.";
        axis.chart(out, "Failures", note, &failures, &Scale::linear(values(&failures)))?;
    }
    omitted(out, "series", series.len(), MAX_SERIES)?;
    if faults.is_empty() {
        return Ok(());
    }
    let seconds = |time: Duration| format!("{:.1} s", time.as_secs_f64());
    let row = |(index, fault): (usize, &Fault)| {
        vec![format!("{}. {}", index + 1, fault.name), seconds(fault.from), seconds(fault.to)]
    };
    let columns = ["fault (shaded)", "from", "to"].map(str::to_owned).into();
    page::table(out, &Table { columns, rows: faults.iter().enumerate().map(row).collect() })
}

/// The intervals of a timeline, each with its start and end in seconds. They reach to `end`, so
/// that the throughput of a region that has stopped falls to zero.
pub(crate) fn spans(timeline: &Timeline, end: f64) -> Vec<(f64, f64, Interval)> {
    let mut timeline = timeline.clone();
    let commits: u64 = timeline.intervals.iter().map(|one| one.committed).sum();
    let most = ((commits / MIN_COMMITS_PER_POINT) as usize).clamp(2 * MIN_POINTS, MAX_POINTS);
    while end / timeline.interval_seconds() > most as f64 {
        timeline.widen();
    }
    let length = timeline.interval_seconds();
    // The remainder joins the last interval, because its own rate would be an outlier.
    let last = ((end / length) as usize).max(1) - 1;
    let span = |index: usize| {
        let from = index as f64 * length;
        (from, if index == last { end } else { from + length }, Interval::default())
    };
    let mut spans: Vec<_> = (0..=last).map(span).collect();
    for (index, interval) in timeline.intervals.iter().enumerate() {
        spans[index.min(last)].2.merge(interval);
    }
    spans
}

/// Draws samples of any quantity. Of samples that share a point, the highest is drawn.
pub(crate) fn quantity(
    out: &mut String,
    title: &str,
    series: &[(String, Vec<(Duration, f64)>)],
) -> fmt::Result {
    let (mut lines, mut end) = (Vec::new(), 1e-3);
    for (colour, (name, samples)) in series.iter().take(MAX_SERIES).enumerate() {
        end = samples.iter().map(|(at, _)| at.as_secs_f64()).fold(end, f64::max);
        let chunks = samples.chunks(samples.len().div_ceil(MAX_POINTS).max(1));
        let peaks = chunks.filter_map(|chunk| chunk.iter().max_by(|a, b| a.1.total_cmp(&b.1)));
        let points = peaks.map(|(at, peak)| (at.as_secs_f64(), peak.is_finite().then_some(*peak)));
        lines.push(Line { name, colour, is_dashed: false, points: points.collect() });
    }
    Axis { end, unit: time_unit(end), faults: &[] }.chart(
        out,
        title,
        "",
        &lines,
        &Scale::linear(values(&lines)),
    )?;
    omitted(out, "series", series.len(), MAX_SERIES)
}

/// Draws goodput against offered load. The dashed line is that of a server that finishes everything.
pub(crate) fn goodput(out: &mut String, series: &[(String, Vec<(f64, f64)>)]) -> fmt::Result {
    let mut lines = Vec::new();
    for (colour, (name, samples)) in series.iter().take(MAX_SERIES).enumerate() {
        let samples =
            samples.iter().take(MAX_POINTS).map(|(offered, done)| (*offered, Some(*done)));
        let mut points: Vec<_> = [(0.0, Some(0.0))].into_iter().chain(samples).collect();
        points.sort_by(|a, b| a.0.total_cmp(&b.0));
        lines.push(Line { name, colour, is_dashed: false, points });
    }
    let end = lines.iter().flat_map(|line| &line.points).map(|point| point.0).fold(1e-3, f64::max);
    let scale = Scale::linear(values(&lines).map(|value| 1.2 * value));
    let top = scale.ticks().into_iter().fold(0.0, f64::max).min(end);
    let points = vec![(0.0, Some(0.0)), (top, Some(top))];
    lines.push(Line { name: "offered load", colour: COLOURS - 1, is_dashed: true, points });
    let note =
        "Commits per second, by offered transactions per second. Dashed: all that is offered.";
    Axis { end, unit: ("/s", 1.0), faults: &[] }.chart(out, "Goodput", note, &lines, &scale)?;
    omitted(out, "series", series.len(), MAX_SERIES)
}

/// The name and the seconds of the unit for an axis of `seconds`.
fn time_unit(seconds: f64) -> (&'static str, f64) {
    match seconds {
        18_000.0.. => ("h", 3_600.0),
        300.0.. => ("min", 60.0),
        _ => ("s", 1.0),
    }
}

struct FaultLabel {
    index: usize,
    x: f64,
    row: usize,
}

/// A horizontal axis from zero to `end`.
struct Axis<'a> {
    end: f64,
    /// The name and the size of the unit of its labels.
    unit: (&'static str, f64),
    faults: &'a [Fault],
}

impl Axis<'_> {
    fn percent(&self, seconds: f64) -> f64 {
        (seconds / self.end).min(1.0) * 100.0
    }

    fn chart(
        &self,
        out: &mut String,
        title: &str,
        note: &str,
        lines: &[Line<'_>],
        scale: &Scale,
    ) -> fmt::Result {
        let title = label(title);
        write!(out, "<figure><figcaption><h3>{title}</h3><span class=muted>{note}</span>")?;
        for line in lines.iter().filter(|line| !line.is_dashed && !line.name.is_empty()) {
            let (colour, name) = (line.colour, label(line.name));
            write!(out, "<span class=\"key c{colour}\">{name}</span>")?;
        }
        let rows = self.fault_labels().iter().map(|label| label.row + 1).max().unwrap_or(1);
        writeln!(
            out,
            "</figcaption><div class=\"plot rows-{rows}\"><svg role=img aria-label=\"{title}\">"
        )?;
        self.grid(out, scale)?;
        self.shade_faults(out)?;
        out.push_str("<svg viewBox=\"0 0 100 100\" preserveAspectRatio=none>");
        for line in lines {
            let dashed = if line.is_dashed { " dashed" } else { "" };
            write!(out, "<path class=\"line c{}{dashed}\" d=\"", line.colour)?;
            let mut is_connected = false;
            for (seconds, value) in &line.points {
                if let Some(value) = value {
                    let (x, y) = (self.percent(*seconds), 100.0 - scale.percent(*value));
                    // The short stroke makes a point between two gaps visible.
                    let (command, stroke) = if is_connected { ("L", "") } else { ("M", "h-.4h.4") };
                    write!(out, "{command}{x:.1} {y:.1}{stroke}")?;
                }
                is_connected = value.is_some();
            }
            writeln!(out, "\"><title>{}</title></path>", label(line.name))?;
        }
        writeln!(out, "</svg></svg></div></figure>")
    }

    fn grid(&self, out: &mut String, scale: &Scale) -> fmt::Result {
        for tick in scale.ticks() {
            let (y, tick) = (100.0 - scale.percent(tick), number(tick));
            write!(out, "<line class=grid x2=100% y1={y:.1}% y2={y:.1}% />")?;
            writeln!(out, "<text x=-8 y={y:.1}% dy=4 text-anchor=end>{tick}</text>")?;
        }
        let (unit, size) = self.unit;
        let top = self.end / size;
        let time = Scale::Linear { top, step: tick_step(top * 0.8) };
        for tick in time.ticks() {
            let (x, tick) = (time.percent(tick), number(tick));
            writeln!(out, "<text x={x:.1}% y=100% dy=18 text-anchor=middle>{tick} {unit}</text>")?;
        }
        Ok(())
    }

    /// Gives each fault the lowest row that has room for its name. Long faults choose first, and one that
    /// finds no room is named only in the table.
    fn fault_labels(&self) -> Vec<FaultLabel> {
        let mut faults: Vec<_> = self.faults.iter().take(MAX_ROWS).enumerate().collect();
        faults.sort_by_key(|(_, fault)| std::cmp::Reverse(fault.to.saturating_sub(fault.from)));
        let mut labels: Vec<FaultLabel> = Vec::new();
        for (index, fault) in faults {
            let x = self.percent(fault.from.as_secs_f64()).min(100.0 - LABEL_PERCENT);
            let is_free = |row: &usize| {
                labels.iter().all(|other| other.row != *row || (other.x - x).abs() >= LABEL_PERCENT)
            };
            let row = (0..LABEL_ROWS).find(is_free);
            labels.extend(row.map(|row| FaultLabel { index, x, row }));
        }
        labels
    }

    fn shade_faults(&self, out: &mut String) -> fmt::Result {
        for (fault, ordinal) in self.faults.iter().take(MAX_ROWS).zip(1..) {
            let (x, name) = (self.percent(fault.from.as_secs_f64()), Escaped(&fault.name, 80));
            let width = (self.percent(fault.to.as_secs_f64()) - x).max(0.2);
            write!(out, "<rect class=fault x={x:.1}% width={width:.1}% height=100%>")?;
            write!(out, "<title>{ordinal}. {name}</title></rect>")?;
        }
        let labels = self.fault_labels();
        for &FaultLabel { index, x, row } in &labels {
            // The label is clipped where the next one in its row begins.
            let later = labels.iter().filter(|other| other.row == row && other.x > x);
            let room = later.map(|other| other.x).fold(100.0, f64::min) - x;
            let (y, ordinal) = (LABEL_PIXELS * (row + 1), index + 1);
            let name = Escaped(&self.faults[index].name, 80);
            write!(out, "<foreignObject x={x:.1}% y=-{y} width={room:.1}% height={LABEL_PIXELS}>")?;
            writeln!(out, "<div class=fault-name>{ordinal}. {name}</div></foreignObject>")?;
        }
        Ok(())
    }
}
