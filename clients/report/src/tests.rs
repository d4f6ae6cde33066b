//! Tests of the figures, the escaping and the size limits. `tests/console` opens real reports in a
//! browser.

use super::*;

fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// A commit every `period` milliseconds, with latencies from 1 to 100 ms.
fn steady(commits: u64, period: u64) -> Timeline {
    let mut timeline = Timeline::default();
    for index in 0..commits {
        timeline.record(millis(index * period), millis(index % 100 + 1), Outcome::Committed);
    }
    timeline
}

fn page_of(blocks: Vec<Block>) -> String {
    render(&Report {
        sections: vec![Section { blocks, ..Section::default() }],
        ..Report::default()
    })
}

/// One block of each kind, with `text` in every field and `length` items in every list.
fn every_block(text: &str, length: usize) -> Vec<Block> {
    let own = || text.to_owned();
    let texts = || vec![own(); length];
    let step =
        Step { transaction: own(), detail: own(), operations: texts(), edge: own(), reason: own() };
    let faults = vec![Fault { name: own(), from: millis(10), to: millis(20) }; length];
    vec![
        Block::Text(own()),
        Block::Table(Table { columns: texts(), rows: vec![texts(); length] }),
        Block::Timelines { series: vec![(own(), steady(10, 10)); length], faults },
        Block::Percentiles(vec![steady(10, 10).percentiles(text, text); length]),
        Block::Chart {
            title: own(),
            series: vec![(own(), vec![(millis(1), 1.0); length]); length],
        },
        Block::Anomaly(Anomaly { name: own(), explanation: own(), cycle: vec![step; length] }),
    ]
}

#[test]
fn markup_in_any_field_of_a_report_stays_text() {
    let syntax = |text: &str| {
        let own = || text.to_owned();
        let section = Section { title: own(), verdict: None, blocks: every_block(text, 2) };
        let page = render(&Report {
            title: own(),
            verdict: Some((Verdict::Invalid, own())),
            facts: vec![(own(), own())],
            sections: vec![section; 2],
        });
        page.matches(['<', '>', '"']).collect::<String>()
    };
    assert_eq!(syntax("\"><b>, <i>"), syntax("plain"));
    assert_eq!(text::label("<&lt;").to_string(), "&lt;&amp;lt;");
}

#[test]
fn report_shortens_long_lists_and_texts_and_says_so() {
    let (long, longer) = (page_of(every_block("x", 320)), page_of(every_block("x", 480)));
    assert_eq!(long.len(), longer.len());
    assert!(long.contains("Not shown: 120 of 320 rows.") && long.contains(">313 more<"));
    assert_eq!(text::Escaped("äbcdefgö", 4).to_string(), "äb…gö");
    let repeated = page_of(vec![Block::Anomaly(Anomaly::default()); 7]);
    assert_eq!((repeated.matches("<details").count(), repeated.matches(" open>").count()), (5, 1));
    assert!(repeated.contains("Not shown: 2 of 7 examples."));
    let mut blocks = vec![Block::Text("\"".repeat(4_000)); 400];
    blocks.push(Block::Anomaly(Anomaly::default()));
    let full = page_of(blocks);
    assert!(full.len() < page::MAX_BYTES + 30_000);
    assert!(full.contains("the report is full") && full.contains("<details"));
}

#[test]
fn report_of_an_empty_run_has_no_invalid_number() {
    let mut blocks = every_block("", 0);
    let series = vec![(String::new(), Timeline::default())];
    blocks.push(Block::Timelines { series, faults: Vec::new() });
    let row = Percentiles { round_trip_ms: Some(0.0), ..Percentiles::default() };
    blocks.push(Block::Percentiles(vec![row]));
    let page = page_of(blocks);
    assert!(!page.contains("NaN") && !page.contains("inf"), "{page}");
}

#[test]
fn report_shades_a_fault_and_interrupts_the_latency_line_during_an_outage() {
    let mut timeline = Timeline::default();
    for at in [100, 1_000] {
        timeline.record(millis(at), millis(2), Outcome::Committed);
    }
    timeline.record(millis(600), millis(300), Outcome::Unknown);
    let faults = vec![Fault { name: "kill".to_owned(), from: millis(250), to: millis(750) }];
    let page = page_of(vec![Block::Timelines { series: vec![(String::new(), timeline)], faults }]);
    assert_eq!(page.matches("<rect class=fault x=25.0% width=50.0% ").count(), 3);
    assert!(page.contains("d=\"M12.5 69.9h-.4h.4M87.5 69.9h-.4h.4\""), "{page}");
}

#[test]
fn faults_that_begin_together_are_named_in_separate_rows_and_the_longest_first() {
    let fault =
        |name: &str, from, to| Fault { name: name.to_owned(), from: millis(from), to: millis(to) };
    let mut faults = vec![fault("leader", 510, 510); 4];
    faults.push(fault("outage", 500, 1_000));
    let series = vec![(String::new(), Timeline::default())];
    let page = page_of(vec![Block::Timelines { series, faults }]);
    let chart = page.split("</figure>").next().expect("a chart");
    assert!(chart.contains("x=50.0% y=-16 width=50.0% height=16><div class=fault-name>5. outage"));
    assert_eq!(["y=-16 ", "y=-32 ", "y=-48 "].map(|row| chart.matches(row).count()), [1; 3]);
}

#[test]
fn timeline_of_a_long_run_is_bounded_and_keeps_its_percentiles() {
    let timeline = steady(10_000, 60_000);
    assert!(timeline.intervals.len() <= 160);
    let row = timeline.percentiles("", "");
    assert_eq!((row.count, row.maximum_ms), (10_000, 100.0));
    for (found, exact) in [(row.p50_ms, 50.0), (row.p90_ms, 90.0), (row.p99_ms, 99.0)] {
        assert!((exact * 0.984..=exact).contains(&found), "{found} for {exact}");
    }
}

#[test]
fn timelines_of_different_lengths_merge_in_either_order() {
    let (mut short, mut long) = (steady(100, 300), steady(100, 9_000));
    short.merge(&long);
    long.merge(&steady(100, 300));
    assert_eq!(short, long);
    assert_eq!(long.percentiles("", "").count, 200);
}

#[test]
fn throughput_is_level_to_the_end_of_a_run_and_zero_after_a_region_stops() {
    let timeline = steady(2_002, 1);
    for (from, to, interval) in chart::spans(&timeline, 2.001) {
        assert!((interval.committed as f64 / (to - from) - 1_000.0).abs() < 10.0);
    }
    let (_, to, last) = chart::spans(&timeline, 500.0).pop().unwrap();
    assert_eq!((to, last.committed), (500.0, 0));
}

#[test]
fn report_numbers_have_three_digits_or_thousands_separators() {
    let texts = [0.0, 0.0123, 1.5, 10.0, 99.99, 1_002_003.4, f64::NAN].map(text::number);
    assert_eq!(texts, ["0", "0.012", "1.5", "10", "100", "1,002,003", "–"]);
}
