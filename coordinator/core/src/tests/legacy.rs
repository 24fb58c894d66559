//! Members without a secret, which scripts write as `secret 255`.

use super::*;

fn owner_after(run: &mut Run, lines: &[&str], at: &str) -> Option<MemberId> {
    for line in lines {
        let result = run.line(line);
        assert!(!result.starts_with("no:"), "{line}: {result}");
    }
    run.state.groups[&group()].partitions[&partition(at)].ownership.owner().cloned()
}

#[test]
fn schedule_with_a_pending_reset_passes_from_a_legacy_member_to_a_current_one() {
    let mut run = Run::default();
    let reset = [
        "join old secret 255 wants lock sees lock=1",
        "commit old lock/0@e1#1:7",
        "reset r1 3 lock/0",
        "release old lock/0@e1",
    ];

    assert_eq!(owner_after(&mut run, &reset, "lock/0"), None);
    assert_eq!(owner_after(&mut run, &["join new wants lock"], "lock/0"), Some(member("new")));
}

#[test]
fn target_from_before_a_fence_grants_nothing_to_a_legacy_member() {
    let mut run = Run::default();
    let fence = ["join old secret 255 sees t=1", "target 0=old", "fence r1", "release old 0@e1"];

    assert_eq!(owner_after(&mut run, &fence, "0"), None);
    assert_eq!(owner_after(&mut run, &["unfence r2"], "0"), Some(member("old")));
}
