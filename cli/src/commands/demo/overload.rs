//! Tells a failure of the demo from an overloaded machine, on which its short leases expire.

use std::num::NonZero;

/// The load average for each processor that the demo itself stays below.
const LOAD_MAX: f64 = 4.0;

/// Describes the overload of this machine. `None` if there is none, or if the system does not report its load.
pub(super) fn describe() -> Option<String> {
    let averages = std::fs::read_to_string("/proc/loadavg").ok()?;
    let processor_count = std::thread::available_parallelism().map_or(1, NonZero::get);
    describe_load(&averages, processor_count.try_into().ok()?)
}

fn describe_load(averages: &str, processor_count: u32) -> Option<String> {
    let load: f64 = averages.split(' ').next()?.parse().ok()?;
    (load > LOAD_MAX * f64::from(processor_count)).then(|| {
        format!(
            "this machine is overloaded (load average: {load:.0}, processors: {processor_count})"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn load_counts_relative_to_the_processors() {
        let averages = "30.12 9.40 3.11 31/412 7781\n";
        let expected = "this machine is overloaded (load average: 30, processors: 2)";

        assert_eq!(describe_load(averages, 2).as_deref(), Some(expected));
        assert_eq!(describe_load(averages, 16), None);
    }
}
