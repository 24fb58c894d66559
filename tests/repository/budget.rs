//! The table of times, and the CPU budgets in `tests/budgets`.

#![allow(clippy::unwrap_used, reason = "helpers of tests are outside test functions")]

use std::fs;
use std::process::Command;

const BUDGET: &str =
    "# Units, and the step.\n  1.0  reference\n 10.0  build\r\n  2.5  tests: cli\n";

fn table(times: &str) -> String {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("times"), times).unwrap();
    fs::write(directory.path().join("ci"), BUDGET).unwrap();

    let mut script = Command::new(fs::canonicalize("scripts/budget").unwrap());
    let output = script.args(["table", "times", "ci"]).current_dir(&directory).output().unwrap();
    assert!(output.status.success(), "a budget never fails a run: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn warnings(table: &str) -> Vec<&str> {
    table.lines().filter_map(|line| line.strip_prefix("warning: ")).collect()
}

#[test]
fn same_step_exceeds_its_budget_on_a_fast_and_a_slow_machine() {
    for times in [
        "20.00 9 build\n2.00 2 reference\n6.00 4 tests: cli\n",
        "5.00 5 reference\n200.00 90 build\n15.00 15 reference\n60.00 40 tests: cli\n",
    ] {
        assert_eq!(warnings(&table(times)), ["\"tests: cli\" exceeds its budget in ci"]);
    }
}

#[test]
fn step_without_a_budget_is_named() {
    let table = table("2.00 2 reference\n0.00 0 tests: new\n");

    assert_eq!(warnings(&table), ["\"tests: new\" has no budget in ci"]);
}

#[test]
fn run_without_the_reference_lists_only_times() {
    assert_eq!(table("900.40 7 build\n"), "    CPU elapsed\n    900       7  build\n");
}

#[test]
fn steps_of_each_job_fit_into_its_total() {
    for job in ["default", "ci", "extended"] {
        let text = fs::read_to_string(format!("budgets/{job}")).unwrap();
        let mut spare = 0.0;

        for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let (units, step) = line.trim().split_once(' ').unwrap();
            let units: f64 =
                units.parse().unwrap_or_else(|_| panic!("{job}: no number in {line:?}"));
            spare += if step.trim() == "total" { units } else { -units };
        }

        assert!(spare > -0.05, "tests/budgets/{job} lacks {:.1} units: lower another step", -spare);
    }
}
