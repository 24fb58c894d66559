//! Each protection that is taken away is found within 200 seeds of the simulator: `tests/run controls`.
//!
//! Two more are not the simulator's: a node that acknowledges before its log is durable, and a node that applies a rule
//! above the feature level of the state. They are in modules named `controls` too, of the suites on those parts.

#![allow(clippy::print_stdout, reason = "the seeds that a control took are worth reading")]

use std::panic::{catch_unwind, resume_unwind};

use tenure_harness::figures::tell;
use tenure_harness::tier;
use tenure_sim::control::Protection;
use tenure_sim::faults::Kind;
use tenure_sim::{self as sim, Plan};

const SEEDS_MAX: u64 = 200;

/// The kind of fault that exposes a missing protection, where a mix of all kinds needs dozens of seeds.
pub(super) const FOCUSES: [(Protection, Kind); 3] = [
    (Protection::ProposalTerm, Kind::Stall),
    (Protection::ProposalOrder, Kind::Cut),
    (Protection::Verify, Kind::MemberTrap),
];

/// Plays seeds without `gone` until a property breaks.
fn is_found(gone: Protection) {
    let first = tier::seed();
    println!("seeds from {first} (TENURE_SEED), without {}", gone.as_str());
    for count in 0..SEEDS_MAX {
        let plan = Plan {
            seed: first.wrapping_add(count),
            without: Some(gone),
            is_crash_loop: gone == Protection::Probation,
            continues: matches!(gone, Protection::FormerOwnerMarked | Protection::RegisterOnRetry),
            has_outage: matches!(
                gone,
                Protection::RestartUnverified
                    | Protection::RetryWhileCutOff
                    | Protection::PauseRegisters
            ),
            focus: FOCUSES.iter().find(|(each, _)| *each == gone).map(|(_, kind)| *kind),
            ..Plan::default()
        };
        if let Some(violation) = violation_of(plan) {
            tell(format_args!(
                "{} was missed after {} seeds: {violation}",
                gone.as_str(),
                count + 1
            ));
            println!("  {}", sim::replay(plan));
            return;
        }
    }
    panic!("nobody missed {} in {SEEDS_MAX} seeds from {first}", gone.as_str());
}

/// What a run breaks: a property of the simulator, or an invariant of the core, which panics.
fn violation_of(plan: Plan) -> Option<String> {
    match catch_unwind(|| sim::run(plan)) {
        Ok(report) => report.violation.map(|violation| violation.to_string()),
        Err(panic) => match panic.downcast::<String>() {
            Ok(message) if message.starts_with("invariant broken") => Some(*message),
            Ok(other) => resume_unwind(other),
            Err(other) => resume_unwind(other),
        },
    }
}

macro_rules! controls {
    ($($name:ident: $gone:ident,)*) => {
        $(
            #[test]
            fn $name() {
                is_found(Protection::$gone);
            }
        )*

        #[test]
        fn every_protection_has_its_control() {
            assert_eq!(Protection::ALL, [$(Protection::$gone),*]);
        }
    };
}

controls! {
    epoch_check_at_the_sink_is_missed: SinkEpoch,
    epoch_check_at_commit_is_missed: CommitEpoch,
    verify_is_missed: Verify,
    resume_point_read_after_the_registration_is_missed: ResumeAfterRegister,
    registration_that_is_skipped_on_retry_is_missed: RegisterOnRetry,
    lease_counted_from_the_send_is_missed: LeaseFromSend,
    term_of_a_proposal_is_missed: ProposalTerm,
    deadlines_that_go_on_are_missed: DeadlinesGoOn,
    silence_in_a_snapshot_is_missed: SnapshotSilence,
    final_offset_of_a_release_is_missed: FinalOffset,
    epoch_of_an_acknowledgement_is_missed: AckEpoch,
    epoch_counter_in_a_snapshot_is_missed: SnapshotCounter,
    clock_that_is_carried_on_is_missed: ClockCarriedOn,
    drain_that_outlasts_a_lease_is_missed: DrainOutlastsLease,
    receipt_of_a_heartbeat_is_missed: HeardAtReceipt,
    order_of_proposals_is_missed: ProposalOrder,
    drift_of_clocks_is_missed: ClockDrift,
    reset_that_goes_on_until_it_is_done_is_missed: ResetUntilDone,
    probation_after_a_crash_loop_is_missed: Probation,
    stop_after_a_truncation_is_missed: StopStored,
    restart_without_a_verify_is_missed: RestartUnverified,
    retry_while_cut_off_is_missed: RetryWhileCutOff,
    mark_of_a_former_owner_is_missed: FormerOwnerMarked,
    registration_under_a_pause_is_missed: PauseRegisters,
}
