//! What commands come to, in the words of the transcripts.

use super::*;

/// Topic ids back to the names of the scripts.
pub(super) fn readable(text: &str) -> String {
    let mut text = text.to_owned();
    for name in ["t", "t#2", "u", "lock", "lock2"] {
        let id = life(name).1.to_string();
        let short = if name == "t" { String::new() } else { format!("{name}/") };
        text = text.replace(&format!("{id}/"), &short).replace(&id, name);
    }
    text
}

pub(super) fn describe(applied: &Applied) -> String {
    let mut parts: Vec<String> = applied.events.iter().map(describe_event).collect();
    match &applied.result {
        Err(rejection) => parts.push(format!("no: {rejection}")),
        Ok(Reply::Joined { member_epoch, ttl_ms, .. }) => {
            parts.push(format!("member epoch {member_epoch}, ttl {ttl_ms}"));
        }
        Ok(Reply::Done) => {}
        Ok(Reply::Verdicts(verdicts)) => {
            parts.extend(
                verdicts.iter().filter_map(|v| v.as_ref().err()).map(|no| format!("no: {no}")),
            );
        }
        Ok(Reply::Operated { group_epoch, moves, .. }) => {
            let name = |id: &Option<MemberId>| {
                id.as_ref().map_or_else(|| "-".to_owned(), ToString::to_string)
            };
            let moves: Vec<String> = moves
                .iter()
                .map(|m| format!("{} {}>{}", m.partition, name(&m.from), name(&m.to)))
                .collect();
            parts.push(format!("epoch {group_epoch} moves [{}]", moves.join(", ")));
        }
    }
    if parts.is_empty() { "ok".to_owned() } else { parts.join("; ") }
}

fn describe_event(event: &Event) -> String {
    match event {
        Event::GroupCreated { group, .. } => format!("group {group} created"),
        Event::MemberJudged { member, finding, .. } => format!("{member}: {finding:?}"),
        Event::OpinionsSwitched { are_off } => format!("opinions off: {are_off}"),
        Event::RolloutOverridden { decision, .. } => format!("{decision:?}"),
        Event::MemberJoined(joined) => format!("{} joined", joined.member),
        Event::MemberUpdated(joined) => format!("{} updated", joined.member),
        Event::MemberLeft { member, .. } => format!("{member} left"),
        Event::MemberExpired { member, .. } => format!("{member} expired"),
        Event::MemberSilenced { member, until, .. } => format!("{member} silent until {until}"),
        Event::MemberAbsent { member, returning_within_ms, .. } => {
            format!("{member} absent for {returning_within_ms}ms")
        }
        Event::MemberReplaced { from, to, .. } => format!("{to} takes the place of {from}"),
        Event::GroupConfigured { group, .. } => format!("group {group} configured"),
        Event::ForgottenFenced { epoch, .. } => format!("forgotten fenced at {epoch}"),
        Event::LossRecorded { member, .. } => format!("{member} lost"),
        Event::LossWithdrawn { member, .. } => format!("{member} survived"),
        Event::MemberHeard { member, .. } => format!("{member} heard"),
        Event::MemberStopping { member, .. } => format!("stopping {member}"),
        Event::MemberDrained { member, draining, .. } => {
            format!("{member} {}", if *draining { "draining" } else { "undrained" })
        }
        Event::TopicGrown { topic, partition_count, .. } => {
            format!("{topic} has {partition_count}")
        }
        Event::ReplicasLocated { racks, .. } => {
            let names = |index| {
                let of =
                    racks.of(index).map(|set| set.iter().map(String::as_str).collect::<Vec<_>>());
                of.map_or_else(|| "-".to_owned(), |names| names.join("+"))
            };
            let sets: Vec<String> = (0..).take(racks.positions().len()).map(names).collect();
            format!("replicas in {}", sets.join(" "))
        }
        Event::GroupWeighed { load, co_partitioned, .. } if co_partitioned.is_empty() => {
            format!("weighed by {:?}", load.unit)
        }
        Event::GroupWeighed { co_partitioned, .. } => format!("{co_partitioned:?} read together"),
        Event::GroupEpochRaised { group_epoch, .. } => format!("group epoch {group_epoch}"),
        Event::TargetInstalled { group_epoch, .. } => format!("target for {group_epoch}"),
        Event::TargetConfirmed { group_epoch, .. } => format!("target holds for {group_epoch}"),
        Event::IntentSet { id, intent: Intent { to, most, .. }, .. } => match (id, to, most) {
            (IntentId::Pin(partition), Some(to), _) => format!("{partition} pinned to {to}"),
            (_, _, Some(most)) => format!("{id} at {most}"),
            (_, _, None) => id.to_string(),
        },
        Event::IntentLifted { id: IntentId::Pin(partition), .. } => {
            format!("{partition} not pinned any more")
        }
        Event::IntentLifted { id, .. } => format!("end of the {id}"),
        Event::PartitionGranted { partition, member, epoch, .. } => {
            format!("{partition} to {member} at {epoch}")
        }
        Event::PreparationBegun { partition, member, .. } => {
            format!("{member} prepares for {partition}")
        }
        Event::PreparationReady { partition, member, .. } => {
            format!("{member} is ready for {partition}")
        }
        Event::PreparationCalledOff { partition, member, .. } => {
            format!("{member} need not prepare for {partition}")
        }
        Event::PartitionAcquired { partition, member, .. } => {
            format!("{partition} runs at {member}")
        }
        Event::PartitionRevoked { partition, member, .. } => {
            format!("{partition} asked back from {member}")
        }
        Event::PartitionReleased { partition, member, epoch, cause, .. } => {
            let cause = match cause {
                FreeCause::Released(_) => "released",
                FreeCause::Expired => "expired",
                FreeCause::Left => "left",
                FreeCause::Evicted => "evicted",
                FreeCause::DrainDeadline => "drain deadline",
                FreeCause::AcquireDeadline => "acquire deadline",
            };
            format!("{partition} {epoch} of {member} free: {cause}")
        }
        Event::PartitionBackedOff { partition, failure, .. } => {
            format!("{partition} backs off: {}", failure.error)
        }
        Event::BackoffEnded { partition, .. } => format!("{partition} has backed off"),
        Event::OffsetCommitted { commit, .. } => {
            format!("{} = {}", commit.partition, commit.next_offset)
        }
        Event::OffsetResetChanged { partition, reset, .. } => {
            let Some(reset) = reset else { return format!("{partition} is not reset") };
            let found = reset.stage.found().map(|OffsetMove { from, to }| {
                format!(
                    "{} to {to}",
                    from.map_or_else(|| "none".to_owned(), |from| from.to_string())
                )
            });
            match (reset.stage, found) {
                (ResetStage::Done(_), Some(found)) => format!("{partition} reset from {found}"),
                (_, Some(found)) => format!("{partition} goes from {found}"),
                (_, None) => format!("{partition} is to go to {}", reset.to),
            }
        }
        Event::GroupRemoved { group } => format!("group {group} removed"),
        Event::TopicRemoved { topic_id, stays_known: false, .. } => format!("{topic_id} removed"),
        Event::TopicRemoved { topic_id, .. } => format!("partitions of {topic_id} removed"),
        Event::PartitionPlanned { partition, member, .. } => {
            let member = member.as_ref().map_or("nobody", MemberId::as_str);
            format!("{partition} is for {member}")
        }
        Event::GroupResumed { group } => format!("group {group} resumed"),
        Event::ClusterFounded { .. } => "founded".to_owned(),
        Event::ClusterRestored { first_epoch } => format!("restored at {first_epoch}"),
        Event::FormerLeasesEnded { .. } => "former leases have ended".to_owned(),
        Event::SettingsChanged { .. } => "settings changed".to_owned(),
        Event::EpochFloorRaised { floor } => format!("floor {floor}"),
        Event::ClusterIdentified { id } => format!("cluster {id}"),
        Event::PartitionStopped { partition, .. } => format!("{partition} stopped"),
        Event::PartitionProgressed { partition, .. } => format!("{partition} progressed"),
        Event::PositionStored { partition, .. } => format!("position of {partition} stored"),
        Event::FinishedRecordsStored { partition, finished, .. } => {
            format!("{} finished records of {partition} stored", finished.count)
        }
        Event::HomeOffsetStored { partition, .. } => format!("home offset of {partition} stored"),
        Event::BisectionChanged { .. } => "bisection changed".to_owned(),
        Event::LetterPositionMoved { .. } => "letter position moved".to_owned(),
        Event::TrialExtended { .. } => "trial extended".to_owned(),
        Event::PartitionBlamed { partition, .. } => format!("{partition} blamed"),
        Event::TopicDisputed { member, topic_id: Some(id), .. } => format!("{member} reports {id}"),
        Event::TopicDisputed { member, topic, .. } => format!("{member} agrees on {topic}"),
        Event::TopicIdentified { broker_id, .. } => format!("brokers report {broker_id}"),
        Event::TopicReinstated { topic_id, .. } => format!("{topic_id} reinstated"),
        Event::PatternRecorded { pattern, .. } => format!("pattern {} recorded", pattern.0),
        Event::TopicAppeared { topic_id, .. } => format!("{topic_id} appeared"),
        Event::TopicDeleted { topic_id, .. } => format!("{topic_id} deleted"),
        Event::FeatureLevelRaised { level } => format!("level {level}"),
        Event::OperatorActed { request, .. } => format!("{request} logged"),
    }
}
