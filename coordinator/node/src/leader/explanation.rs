//! Puts one decision of the planner into words.

use tenure_planner::{Cost, Explanation, Input, Reason};

/// What decided about one partition of a plan of `input`.
pub fn text(input: &Input, line: &Explanation) -> String {
    let next = line.next_best.as_ref();
    let cost = next.map_or_else(Cost::default, |next| next.cost);
    let next = next.map_or("another member", |next| next.member.as_str());
    // The planner explains by numbers of partitions.
    let by_load = [Reason::Load, Reason::Moves, Reason::Rack, Reason::Topic, Reason::Tie];
    if input.loads.is_some() && by_load.contains(&line.reason) {
        return "members then process numbers of records that are more alike".to_owned();
    }
    let decided = match line.reason {
        Reason::Paused => "it is paused".to_owned(),
        Reason::NotWanted => "no eligible member subscribes to its topic".to_owned(),
        Reason::NoRoom => "all who want its topic are full or cordoned".to_owned(),
        Reason::Pinned => "it is pinned there".to_owned(),
        Reason::Frozen => "it is frozen there".to_owned(),
        Reason::OnlyCandidate => "no other eligible member has capacity".to_owned(),
        Reason::Avoided => format!("{next} failed to acquire it"),
        Reason::Load => {
            let topic = if cost.topic > 0 { "its topic and " } else { "" };
            format!("with {next}, {topic}all partitions would be spread less evenly")
        }
        Reason::Moves => format!("with {next}, more partitions would move"),
        Reason::Rack => format!("{next} is in a rack without a replica of it"),
        Reason::Topic => format!("with {next}, its topic would be spread less evenly"),
        Reason::Tie => format!("{next} would do as well"),
    };
    // What speaks for it besides, and what was given up for it.
    let is_cost = by_load.contains(&line.reason);
    let rack = match (cost.far, line.reason) {
        (1.., Reason::Load | Reason::Moves) if is_cost => ", and read from another rack",
        (..=-1, _) if is_cost => ", although that one is in the rack of a replica",
        _ => "",
    };
    let load = if is_cost && cost.load < 0 { ", although loads would be more even" } else { "" };
    format!("{decided}{rack}{load}")
}
