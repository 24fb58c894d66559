//! Each action and its undo, checked with the CLI.

use tenure_harness::wait::until;

use super::super::monitoring::metric;
use super::super::{owned, owner};
use super::{OpenPage, open_page};

#[test]
#[ignore = "full tier"]
fn each_action_and_its_undo_change_the_group() {
    let Some(opened) = open_page(&["ann", "bob"], 2) else { return };
    pause_and_resume(&opened);
    reset_and_undo(&opened);
    move_and_unpin(&opened);
    restrict_members(&opened);
    undo_intents_of_the_cli(&opened);

    for name in ["expired_leases", "fenced_sink_writes"] {
        let series = format!("tenure_group_{name}_total{{group=\"billing\"}}");
        assert_eq!(metric(&opened.dev.address, &series), Some(0.0), "{series}");
    }
}

fn pause_and_resume(OpenPage { browser, dev, .. }: &OpenPage) {
    let owned_count = || owned(dev, "ann") + owned(dev, "bob");
    browser.click("#title", "Pause…");
    browser.shows(".preview", "Affects 4 partitions");
    assert_eq!(dev.json(&["groups"])["groups"][0]["paused"], 0, "a preview changes nothing");

    let markup = "<img src=x> & <b>bold</b>";
    browser.confirm("Pause", markup);
    until("paused group", || owned_count() == 0);
    browser.shows("#intents", markup);
    browser.shows("#events", markup);
    browser.has(0, "main img");

    browser.act("#title", "Resume");
    until("resumed group", || owned_count() == 4);
    browser.has(0, "#intents");

    browser.click("#partitions", "orders/1");
    browser.act("#details", "Pause");
    until("paused partition", || owner(dev, 1).is_empty() && owned_count() == 3);
    browser.act("#details", "Resume");
    until("resumed partition", || owned_count() == 4);
    browser.click("#details", "Close");
}

fn reset_and_undo(OpenPage { browser, dev, source, .. }: &OpenPage) {
    for _ in 0..10 {
        source.append(&"orders".parse().unwrap(), 0, "x").unwrap();
    }
    let wait_for_the_end = || {
        until("committed offset", || {
            let listed = dev.json(&["partitions", "billing"]);
            listed["partitions"].as_array().unwrap().iter().any(|found| found["committed"] == 10)
        });
    };
    wait_for_the_end();

    browser.click("#partitions", "orders/0");
    browser.shows("#details dl", "End of log10");
    browser.click("#details", "Reset offset…");
    browser.shows(".preview", "repeats about 10 offsets");
    browser.fill("[name=to]", "offset");
    for (offset, error) in [("1798157577002", "beyond the end"), ("+3", "digits only")] {
        browser.fill("[name=offset]", offset);
        browser.shows(".preview", error);
        browser.has(1, "#action .primary:disabled");
    }

    browser.fill("[name=offset]", "3");
    browser.shows(".preview", "repeats about 7 offsets");
    browser.check_layouts("reset");
    browser.confirm("Reset offset", "test");
    browser.shows("#details dl", "from 10 to 3");
    wait_for_the_end();
    browser.act("#details", "Undo reset");
    browser.shows("#details dl", "from 10 to 10");
    browser.click("#details", "Close");

    for (verb, result) in [("Reset offsets", "from 10 to 0"), ("Undo reset", "from 10 to 10")] {
        // An undo is refused if its reset completes after the preview.
        browser.click("#title", &format!("{verb}…"));
        browser.confirm_with_result(verb, "test", "fewer records may be affected");
        browser.click("#partitions", "orders/0");
        browser.shows("#details dl", result);
        browser.click("#details", "Close");
        wait_for_the_end();
    }
}

fn move_and_unpin(OpenPage { browser, dev, .. }: &OpenPage) {
    for index in 0..4 {
        browser.click("#partitions", &format!("orders/{index}"));
        browser.shows("#details .badge", "Running");
        browser.click("#details", "Move…");
        browser.fill("[name=member]", "ann");
        browser.fill("[name=minutes]", "60");
        browser.confirm("Move", "test");
        browser.click("#details", "Close");
    }
    until("moved partitions", || owned(dev, "ann") == 4);
    browser.shows("#intents", "Pin orders/3 to ann");
    browser.check_layouts("intents");

    for remaining in (0..4).rev() {
        browser.act("#intents", "Unpin");
        browser.has(remaining, "#intents tbody tr");
    }
    browser.act("#title", "Rebalance");
    until("balanced group", || owned(dev, "bob") == 2);
}

fn restrict_members(OpenPage { browser, dev, .. }: &OpenPage) {
    browser.click("#members", "bob");
    browser.act("#details", "Drain");
    until("drained member", || owned(dev, "ann") == 4);
    browser.act("#details", "Undrain");
    until("undrained member", || owned(dev, "bob") == 2);

    browser.click("#details", "Cap…");
    browser.fill("[name=most]", "1");
    browser.confirm("Cap", "test");
    until("capped member", || owned(dev, "ann") == 3);
    browser.act("#details", "Uncap");
    until("uncapped member", || owned(dev, "bob") == 2);

    browser.act("#details", "Cordon");
    until("cordoned member", || {
        dev.json(&["why", "billing", "bob"])["diagnosis"]["problem"] == "member-cordoned"
    });
    browser.act("#details", "Uncordon");
    browser.has(0, "#intents");
    browser.click("#details", "Close");
}

fn undo_intents_of_the_cli(OpenPage { browser, dev, .. }: &OpenPage) {
    let cases = [
        ("freeze billing orders", "Unfreeze"),
        ("cordon billing --label rack=r1", "Uncordon"),
        ("fence billing --wait", "Unfence"),
    ];
    for (command, verb) in cases {
        let arguments: Vec<&str> = command.split(' ').chain(["--reason", "test"]).collect();
        // `fence` sets its intent but exits with an error, because this group has no sink.
        drop(dev.run(&arguments));
        browser.act("#intents", verb);
        browser.has(0, "#intents");
    }
    until("running group", || owned(dev, "ann") + owned(dev, "bob") == 4);
}
