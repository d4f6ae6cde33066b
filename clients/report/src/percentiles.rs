//! The table of latency percentiles. Each row has a plot, and all plots share one axis.

use std::fmt::{self, Write};

use crate::Percentiles;
use crate::chart::{COLOURS, Scale};
use crate::page::MAX_ROWS;
use crate::text::{count, label, number, omitted};

pub(crate) fn table(out: &mut String, all: &[Percentiles]) -> fmt::Result {
    let rows = &all[..all.len().min(MAX_ROWS)];
    let scale = Scale::logarithmic(rows.iter().flat_map(milliseconds));
    let has_regions = rows.iter().any(|row| !row.region.is_empty());
    let has_operations = rows.iter().any(|row| !row.operation.is_empty());
    let has_round_trips = rows.iter().any(|row| row.round_trip_ms.is_some());
    out.push_str(
        "<figure><figcaption><h3>Latency percentiles</h3><span class=muted>Milliseconds. \
         The dot is p50, the bar ends at p99, and the line at the maximum.</span></figcaption>\
         <div class=scroll tabindex=0><table class=percentiles><thead><tr>",
    );
    out.extend(has_regions.then_some("<th>region"));
    out.extend(has_operations.then_some("<th>operation"));
    for title in ["count", "p50", "p90", "p99", "p99.9", "max"] {
        write!(out, "<th class=number>{title}")?;
    }
    out.extend(has_round_trips.then_some("<th class=number>round trips<br>p50 / p99"));
    out.push_str("<th class=range><svg aria-hidden=true>");
    for tick in scale.ticks() {
        let (x, tick) = (scale.percent(tick), number(tick));
        write!(out, "<text x={x:.1}% y=14 text-anchor=middle>{tick}</text>")?;
    }
    out.push_str("</svg><tbody>");
    let mut regions: Vec<&str> = Vec::new();
    for row in rows {
        let colour = regions.iter().position(|region| *region == row.region).unwrap_or_else(|| {
            regions.push(&row.region);
            regions.len() - 1
        });
        write!(out, "\n<tr class=c{}>", colour % COLOURS)?;
        if has_regions {
            write!(out, "<td>{}", label(&row.region))?;
        }
        if has_operations {
            write!(out, "<td>{}", label(&row.operation))?;
        }
        write!(out, "<td class=number>{}", count(row.count))?;
        for latency in milliseconds(row) {
            write!(out, "<td class=number>{}", number(latency))?;
        }
        match row.round_trip_ms {
            Some(trip) if trip > 0.0 && row.count > 0 => {
                let (p50, p99) = (row.p50_ms / trip, row.p99_ms / trip);
                write!(out, "<td class=number>{p50:.1} / {p99:.1}")?;
            }
            _ => out.extend(has_round_trips.then_some("<td class=number>–")),
        }
        plot(out, row, &scale)?;
    }
    out.push_str("</table></div></figure>\n");
    omitted(out, "rows", all.len(), MAX_ROWS)
}

/// The latencies in the order of the columns. They are NaN if nothing was measured.
fn milliseconds(row: &Percentiles) -> [f64; 5] {
    match row.count {
        0 => [f64::NAN; 5],
        _ => [row.p50_ms, row.p90_ms, row.p99_ms, row.p999_ms, row.maximum_ms],
    }
}

fn plot(out: &mut String, row: &Percentiles, scale: &Scale) -> fmt::Result {
    out.push_str("<td class=range><svg aria-hidden=true>");
    for tick in scale.ticks() {
        let x = scale.percent(tick);
        write!(out, "<line class=grid x1={x:.1}% x2={x:.1}% y1=-6 y2=26 />")?;
    }
    if row.count > 0 {
        let [p50, _, p99, _, maximum] = milliseconds(row).map(|latency| scale.percent(latency));
        for (class, end) in [("line", maximum), ("bar", p99)] {
            write!(out, "<line class={class} x1={p50:.1}% x2={end:.1}% y1=10 y2=10 />")?;
        }
        write!(out, "<circle cx={p50:.1}% cy=10 r=5 />")?;
    }
    write!(out, "</svg>")
}
