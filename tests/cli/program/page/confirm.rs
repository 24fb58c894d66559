//! A confirmation applies what its dialog shows, and the page then shows what has happened.

use tenure_harness::wait::{TIMEOUT, until};

use super::super::{owned, said};
use super::{OpenPage, open_page};

#[test]
fn undo_is_refused_after_another_reset_and_shows_that_one() {
    let Some(opened) = open_page(&["ann"], 2) else { return };
    let OpenPage { browser, dev, .. } = &opened;
    let reset = |partition: &str, reason: &str| {
        dev.json(&["offsets", "reset", "billing", partition, "--to", "earliest", "-r", reason]);
    };
    let pending = || {
        let all = dev.group("billing").partitions.into_iter().filter_map(|info| info.offset_reset);
        Vec::from_iter(all.map(|reset| reset.reason))
    };
    dev.json(&["pause", "billing", "--reason", "test"]);
    until("paused group", || owned(dev, "ann") == 0);
    reset("orders/0", "first");

    browser.click("#title", "Undo reset…");
    browser.shows(".preview", "Undoes the reset by ann: “first”");
    reset("orders/1", "second");
    browser.fill("[name=reason]", "test");
    browser.click("#action", "Undo reset");
    browser.shows("#action [role=alert]", "Nothing was applied");
    assert_eq!(browser.value("document.querySelector('[name=reason]').value"), "");
    browser.shows(".preview", "Undoes the reset by ann: “second”");
    assert_eq!(pending(), ["first", "second"]);

    browser.confirm_with_result("Undo reset", "test", "the reset is cancelled");
    assert_eq!(pending(), ["first"]);
}

#[test]
fn reset_ends_with_what_the_owner_has_done() {
    // With one partition, a topic in memory has the ID of a lock, which has no earliest record.
    let Some(opened) = open_page(&["ann"], 2) else { return };
    let OpenPage { browser, dev, source, .. } = &opened;
    let advance_to = |offset: u64| {
        for _ in 0..10 {
            source.append(&"orders".parse().unwrap(), 0, "x").unwrap();
        }
        until("commit", || dev.group("billing").partitions[0].committed == Some(offset));
    };
    advance_to(10);

    browser.click("#title", "Reset offsets…");
    browser.shows(".preview", "repeats about 10 offsets");
    browser.shows(".preview", "These numbers change while the group runs");
    advance_to(20);
    browser.confirm_with_result("Reset offsets", "test", "2 partitions: repeats 20 offsets");
}

#[test]
fn reset_of_a_paused_partition_warns_of_the_end_and_explains_its_result() {
    let Some(opened) = open_page(&["ann"], 2) else { return };
    let OpenPage { browser, dev, source, .. } = &opened;
    let append = || source.append(&"orders".parse().unwrap(), 0, "x").unwrap();
    append();
    until("commit", || dev.group("billing").partitions[0].committed == Some(1));
    dev.json(&["pause", "billing", "--reason", "test"]);
    until("paused group", || owned(dev, "ann") == 0);

    browser.click("#partitions", "orders/0");
    browser.click("#details", "Reset offset…");
    browser.fill("[name=to]", "offset");
    browser.fill("[name=offset]", "1000");
    browser.shows(".preview", "all of it is skipped");
    browser.fill("[name=reason]", "test");
    browser.click("#action", "Reset offset");
    browser.shows("#result", "pending until the partition is resumed");

    append();
    dev.json(&["resume", "billing", "--reason", "test"]);
    browser.shows("#result", "skips 1 offset");
    browser.shows("#result", "Offset 1000 is outside the log");
}

#[test]
fn actions_stay_listed_among_the_changes_that_they_cause() {
    let Some(opened) = open_page(&["ann"], 25) else { return };
    let OpenPage { browser, dev, .. } = &opened;
    for (verb, reason, share) in [("pause", "old schema", 0), ("resume", "new schema", 25)] {
        dev.json(&[verb, "billing", "--reason", reason]);
        until(verb, || owned(dev, "ann") == share);
    }
    browser.has(25, "#partitions [data-level=ok]");

    browser.shows("#events li", "acquired");
    browser.shows("#events", "by ann: old schema");
    browser.shows("#events", "by ann: new schema");
    let history = said(&dev.run(&["history", "billing", "orders/0", "--wide"]));
    assert!(history.contains("by ann: new schema"), "{history}");
}

#[test]
fn panel_follows_an_unpin_and_warns_of_an_outage() {
    let Some(opened) = open_page(&["ann"], 1) else { return };
    let OpenPage { browser, dev, .. } = opened;
    dev.json(&["pin", "billing", "orders/0", "--reason", "test"]);
    browser.click("#partitions", "orders/0");
    browser.shows("#details dl", "pinned");
    browser.act("#details", "Unpin");
    let is_pinned = "document.querySelector('#details dl').textContent.includes('pinned')";
    browser.until(&format!("!{is_pinned}"), TIMEOUT);

    drop(dev);
    browser.shows("#details .error", "Not updated since");
    browser.shows("#details .badge", "Not updated");
}
