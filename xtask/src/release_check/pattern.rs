//! Reads figures from a step's output.
//!
//! A pattern matches a part of a line. In it, `{}` stands for a number and a space for any run of
//! whitespace. A template turns the matches into text: `{0}`, `{1}` and so on are those numbers,
//! summed over all matching lines, and `{n}` is the count of such lines.

/// Fills `template` from the lines of `output` that match `pattern`. Returns `None` if none does.
pub fn read(output: &str, pattern: &str, template: &str) -> Option<String> {
    let lines = output.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "));
    let lines: Vec<String> = lines.collect();
    let matches: Vec<Vec<&str>> = lines.iter().filter_map(|line| find(line, pattern)).collect();
    let mut text = template.replace("{n}", &matches.len().to_string());
    for index in 0..matches.first()?.len() {
        let numbers: Vec<&str> = matches.iter().map(|numbers| numbers[index]).collect();
        let place = format!("{{{index}}}");
        if text.contains(&place) {
            text = text.replace(&place, &sum(&numbers)?);
        }
    }
    Some(text)
}

fn find<'a>(line: &'a str, pattern: &str) -> Option<Vec<&'a str>> {
    line.char_indices().find_map(|(start, _)| {
        let mut literals = pattern.split("{}");
        let mut rest = line[start..].strip_prefix(literals.next()?)?;
        let mut numbers = Vec::new();
        for literal in literals {
            let end = rest.find(|one: char| !one.is_ascii_digit() && one != '.');
            // A full stop after a number ends the sentence.
            let number = rest[..end.unwrap_or(rest.len())].trim_end_matches('.');
            number.parse::<f64>().ok()?;
            numbers.push(number);
            rest = rest[number.len()..].strip_prefix(literal)?;
        }
        Some(numbers)
    })
}

/// Adds integers, and separates their thousands. A fraction is a ratio or a time, which has no
/// meaningful sum, so it must occur once.
fn sum(numbers: &[&str]) -> Option<String> {
    let Ok(total) = numbers.iter().map(|number| number.parse::<u64>()).sum::<Result<u64, _>>()
    else {
        return (numbers.len() == 1).then(|| numbers[0].to_owned());
    };
    let mut digits = total.to_string();
    for position in (1..digits.len()).rev().skip(2).step_by(3) {
        digits.insert(position, ',');
    }
    Some(digits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pattern_sums_the_numbers_of_matching_lines() {
        let output = "3 of 9 seeds, 0 failed\n  100  seeds, 999999 steps in 1.5 s\n5 seeds, 1 steps in 2.5 s";
        let text = read(output, "{} seeds, {} steps in {} s", "{n} runs, {0} seeds, {1} steps");
        assert_eq!(text.as_deref(), Some("2 runs, 105 seeds, 1,000,000 steps"));
        assert_eq!(read(output, "{} rounds", "{0}"), None);
    }

    #[test]
    fn pattern_keeps_a_fraction_and_refuses_to_add_several() {
        assert_eq!(read("the mean is 0.50.", "is {}", "{0}").as_deref(), Some("0.50"));
        assert_eq!(read("is 0.50\nis 0.70", "is {}", "{0}"), None);
    }
}
