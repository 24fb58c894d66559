//! A diagnosis as text: the conclusion, one step with its alternatives, and the evidence.

use tenure_proto::v1;

use crate::render::shown;

pub(crate) fn diagnosis_text(found: &v1::Diagnosis) -> String {
    let conclusion = found.cause_lines.first().unwrap_or(&found.cause);
    let step = found.next_lines.first().unwrap_or(&found.next);

    let mut lines = vec![shown(conclusion).into_owned(), format!("next: {}", shown(step))];
    lines.extend(found.next_lines.iter().skip(1).map(|line| item(line)));
    if found.cause_lines.len() > 1 {
        lines.push("evidence:".to_owned());
        lines.extend(found.cause_lines.iter().skip(1).map(|line| item(line)));
    }
    lines.join("\n")
}

fn item(text: &str) -> String {
    format!("  - {}", shown(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conclusion_and_one_step_come_first() {
        let found = v1::Diagnosis {
            cause_lines: vec!["ann fails".to_owned(), "bob\u{1b} does not".to_owned()],
            next_lines: vec!["roll back".to_owned(), "or wait".to_owned()],
            ..Default::default()
        };

        let expected =
            "ann fails\nnext: roll back\n  - or wait\nevidence:\n  - bob\\u{1b} does not";
        assert_eq!(diagnosis_text(&found), expected);
    }
}
