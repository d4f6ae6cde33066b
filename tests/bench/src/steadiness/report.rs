//! Divides the samples of a steadiness run into parts, and compares the last part with the first.

use serde::Serialize;
use serde_json::{Value, json};

/// The number of parts, if the run has at least that many intervals.
const PARTS: usize = 6;

/// The state of the node at the end of an interval.
#[derive(Serialize)]
pub struct Sample {
    /// The time since the end of the warm-up.
    pub seconds: f64,
    /// A counter that each committed New-Order transaction increments.
    pub new_orders: f64,
    /// The highest resident memory during the interval.
    pub peak_resident_mib: f64,
    pub disk_mib: f64,
}

impl Sample {
    /// The throughput between `earlier` and this sample, in tpmC.
    pub fn per_minute_since(&self, earlier: &Sample) -> f64 {
        (self.new_orders - earlier.new_orders) * 60.0 / (self.seconds - earlier.seconds)
    }
}

/// The figures of consecutive intervals.
#[derive(Serialize)]
struct Part {
    from_seconds: f64,
    to_seconds: f64,
    new_orders_per_minute: f64,
    /// The throughput of the slowest interval.
    lowest_per_minute: f64,
    peak_resident_mib: f64,
    /// The mean over the intervals, because each compaction changes the disk space abruptly.
    mean_disk_mib: f64,
    /// The mean of [`Sample::new_orders`] over the same samples.
    #[serde(skip)]
    mean_new_orders: f64,
}

impl Part {
    /// `samples[0]` marks the start of the part, and each other sample ends one of its intervals.
    fn of(samples: &[Sample]) -> Part {
        let (start, ends, last) = (&samples[0], &samples[1..], &samples[samples.len() - 1]);
        let mean = |of: fn(&Sample) -> f64| ends.iter().map(of).sum::<f64>() / ends.len() as f64;
        let rates = samples.windows(2).map(|pair| pair[1].per_minute_since(&pair[0]));
        Part {
            from_seconds: start.seconds,
            to_seconds: last.seconds,
            new_orders_per_minute: last.per_minute_since(start),
            lowest_per_minute: rates.fold(f64::INFINITY, f64::min),
            peak_resident_mib: ends.iter().map(|end| end.peak_resident_mib).fold(0.0, f64::max),
            mean_disk_mib: mean(|end| end.disk_mib),
            mean_new_orders: mean(|end| end.new_orders),
        }
    }

    fn figures(&self) -> [f64; 4] {
        [
            self.new_orders_per_minute,
            self.lowest_per_minute,
            self.peak_resident_mib,
            self.mean_disk_mib,
        ]
    }

    /// The growth of the disk space since the part `earlier`, in KiB per New-Order transaction.
    fn growth_since(&self, earlier: &Part) -> f64 {
        let orders = self.mean_new_orders - earlier.mean_new_orders;
        (self.mean_disk_mib - earlier.mean_disk_mib) * 1_024.0 / orders
    }
}

/// Each figure of the last part, divided by that of the first.
fn last_to_first(parts: &[Part]) -> [f64; 4] {
    let (first, last) = (parts[0].figures(), parts[parts.len() - 1].figures());
    std::array::from_fn(|index| last[index] / first[index])
}

pub struct Report {
    pub method: String,
    /// The sample at the end of the warm-up, followed by at least two more.
    pub samples: Vec<Sample>,
}

impl Report {
    fn parts(&self) -> Vec<Part> {
        let intervals = self.samples.len() - 1;
        let count = PARTS.min(intervals);
        let start = |part: usize| part * intervals / count;
        (0..count).map(|part| Part::of(&self.samples[start(part)..=start(part + 1)])).collect()
    }

    pub fn to_table(&self) -> String {
        let parts = self.parts();
        let mut lines = vec![
            format!("{}\n", self.method),
            "| seconds | tpmC | tpmC of the slowest interval | peak resident MiB | mean MiB on disk \
             | disk growth per New-Order |"
                .to_owned(),
            format!("|{}", " --- |".repeat(6)),
        ];
        for (index, part) in parts.iter().enumerate() {
            let figures = part.figures().map(|figure| format!("{figure:.0}")).join(" | ");
            let growth = match index.checked_sub(1) {
                Some(previous) => format!("{:.1} KiB", part.growth_since(&parts[previous])),
                None => "–".to_owned(),
            };
            let Part { from_seconds, to_seconds, .. } = part;
            lines.push(format!("| {from_seconds:.0} to {to_seconds:.0} | {figures} | {growth} |"));
        }
        let ratios = last_to_first(&parts).map(|ratio| format!("**{ratio:.2}**")).join(" | ");
        lines.push(format!("| last part ÷ first part | {ratios} | |"));
        lines.join("\n")
    }

    pub fn to_json(&self) -> Value {
        let parts = self.parts();
        let [throughput, lowest, memory, disk] = last_to_first(&parts);
        json!({
            "method": self.method,
            "samples": self.samples,
            "parts": parts,
            "last_to_first": {
                "new_orders_per_minute": throughput,
                "lowest_per_minute": lowest,
                "peak_resident_mib": memory,
                "mean_disk_mib": disk,
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A run with one interval of a minute for each throughput in `rates`. Each interval adds 10
    /// MiB of memory, and each New-Order adds 2 KiB on disk.
    fn report(rates: &[f64]) -> Report {
        let (mut samples, mut new_orders) = (Vec::new(), 0.0);
        for (minute, rate) in [0.0].iter().chain(rates).enumerate() {
            new_orders += rate;
            samples.push(Sample {
                seconds: 60.0 * minute as f64,
                new_orders,
                peak_resident_mib: 80.0 + 10.0 * minute as f64,
                disk_mib: 100.0 + new_orders / 512.0,
            });
        }
        Report { method: String::new(), samples }
    }

    #[test]
    fn steadiness_summary_compares_the_last_part_with_the_first() {
        let mut rates = [1_024.0; 12];
        rates[11] = 0.0;
        let table = report(&rates).to_table();
        for row in [
            "| 0 to 120 | 1024 | 1024 | 100 | 103 | – |",
            "| 600 to 720 | 512 | 0 | 200 | 122 | 2.0 KiB |",
            "| last part ÷ first part | **0.50** | **0.00** | **2.00** | **1.18** | |",
        ] {
            assert!(table.contains(row), "{table}");
        }
        assert_eq!(report(&rates).to_json()["last_to_first"]["new_orders_per_minute"], 0.5);
    }

    #[test]
    fn steadiness_parts_cover_every_interval_once() {
        for intervals in 2..=20 {
            let parts = report(&vec![100.0; intervals]).parts();
            assert_eq!(parts.len(), PARTS.min(intervals));
            assert_eq!(parts[0].from_seconds, 0.0);
            assert!(parts.windows(2).all(|pair| pair[0].to_seconds == pair[1].from_seconds));
            assert_eq!(parts[parts.len() - 1].to_seconds, 60.0 * intervals as f64);
        }
    }
}
