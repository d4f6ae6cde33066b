//! An anomaly: its cycle of transactions as a ring, beside the reason for each arrow.

use std::f64::consts::TAU;
use std::fmt::{self, Write};

use crate::text::{Escaped, label, omitted, prose};
use crate::{Anomaly, Step};

/// In the ring of a longer cycle, the last circle stands for all remaining transactions.
const MAX_CIRCLES: usize = 8;
const MAX_STEPS: usize = 32;
const MAX_OPERATIONS: usize = 16;
const CIRCLE_RADIUS: f64 = 31.0;
/// The room for the arrows' labels on each side of the ring.
const LABEL_WIDTH: f64 = 125.0;

/// `ordinal` counts the anomalies of this name, from 1.
pub(crate) fn anomaly(out: &mut String, anomaly: &Anomaly, ordinal: usize) -> fmt::Result {
    let name = label(&anomaly.name);
    match ordinal {
        1 => write!(out, "<details class=invalid open><summary>{name}"),
        _ => write!(out, "<details class=invalid><summary>{name}, example {ordinal}"),
    }?;
    writeln!(out, "</summary><p>{}</p>", prose(&anomaly.explanation))?;
    if let Some(first) = anomaly.cycle.first() {
        out.push_str("<div class=cycle>");
        ring(out, &anomaly.cycle)?;
        out.push_str("<ol>");
        for step in anomaly.cycle.iter().take(MAX_STEPS) {
            let (name, detail) = (label(&step.transaction), label(&step.detail));
            write!(out, "<li><strong>{name}</strong> <span class=muted>{detail}</span><pre>")?;
            for operation in step.operations.iter().take(MAX_OPERATIONS) {
                writeln!(out, "{}", label(operation))?;
            }
            out.push_str("</pre>");
            omitted(out, "operations", step.operations.len(), MAX_OPERATIONS)?;
            writeln!(out, "<p>{}</p>", label(&step.reason))?;
        }
        out.push_str("</ol></div>");
        omitted(out, "transactions", anomaly.cycle.len(), MAX_STEPS)?;
        let first = label(&first.transaction);
        write!(out, "<p>The arrows lead back to {first}, so no order satisfies them all.</p>")?;
    }
    writeln!(out, "</details>")
}

/// Draws the transactions clockwise from the top, around the origin.
fn ring(out: &mut String, cycle: &[Step]) -> fmt::Result {
    let circles = cycle.len().min(MAX_CIRCLES);
    let radius = (circles as f64 * 17.0).max(75.0);
    let (right, bottom) = (radius + LABEL_WIDTH, radius + 45.0);
    let (width, height) = (2.0 * right, 2.0 * bottom);
    write!(out, "<svg role=img aria-label=\"Cycle of {} transactions\" ", cycle.len())?;
    writeln!(out, "width={width} viewBox=\"-{right} -{bottom} {width} {height}\">")?;
    let point = |angle: f64, distance: f64| (distance * angle.sin(), -distance * angle.cos());
    let (sector, clearance) = (TAU / circles as f64, (CIRCLE_RADIUS + 4.0) / radius);
    let rest = format!("{} more", cycle.len() - circles + 1);
    for index in 0..circles {
        // The last arrow is always the one that closes the cycle.
        let position = if index + 1 == circles { cycle.len() - 1 } else { index };
        let step = &cycle[position];
        let name = Escaped(if position == index { &step.transaction } else { &rest }, 9);
        let angle = index as f64 * sector;
        let (x, y) = point(angle, radius);
        write!(out, "<circle cx={x:.1} cy={y:.1} r={CIRCLE_RADIUS} />")?;
        write!(out, "<text class=name x={x:.1} y={y:.1} dy=4>{name}</text>")?;

        let tip = angle + sector - clearance - 10.0 / radius;
        let ((x1, y1), (x2, y2)) = (point(angle + clearance, radius), point(tip, radius));
        let arc = format!("A{radius} {radius} 0 {} 1", u8::from(circles == 1));
        write!(out, "<path d=\"M{x1:.1} {y1:.1}{arc} {x2:.1} {y2:.1}\"/>")?;
        let transform = format!("rotate({:.1}) translate(0 -{radius})", tip.to_degrees());
        write!(out, "<polygon points=\"0,-5 10,0 0,5\" transform=\"{transform}\"/>")?;

        let (x, y) = point(angle + sector / 2.0, radius + 20.0);
        let anchor = match x {
            ..-1.0 => "end",
            1.0.. => "start",
            _ => "middle",
        };
        let (kind, subject) = step.edge.split_once(", ").unwrap_or((&step.edge, ""));
        let (kind, subject) = (Escaped(kind, 16), Escaped(subject, 16));
        write!(out, "<text x={x:.1} y={y:.1} text-anchor={anchor}>{}. {kind}", position + 1)?;
        writeln!(out, "<tspan x={x:.1} dy=15>{subject}</tspan></text>")?;
    }
    write!(out, "</svg>")
}
