//! The page of a node, in a real browser.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;

use tenure_model::TopicName;
use tenure_sdk::testing::MemorySource;

use super::{Dev, member, owned, owner};
use tenure_harness::wait::{TIMEOUT, until};
use ui::Ui;

mod access;
mod actions;
mod busy;
mod confirm;
mod lag;
mod large;
mod letters;
mod problems;
mod rollout;
mod timeline;
mod ui;

const TAB: (&str, u32) = ("Tab", 9);
const ENTER: (&str, u32) = ("Enter", 13);

/// A node with a group, and its page.
struct OpenPage {
    browser: Ui,
    dev: Dev,
    source: MemorySource,
    runtime: tokio::runtime::Runtime,
}

/// Each of the members owns `share` partitions.
fn open_page(members: &[&str], share: usize) -> Option<OpenPage> {
    let browser = Ui::start()?;
    let count = members.len() * share;
    let dev = Dev::start_patient();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let source = MemorySource::new();
    source.create_topic(&TopicName::new("orders").unwrap(), u32::try_from(count).unwrap());
    for name in members {
        drop(member(&runtime, &dev, name, &source));
    }
    until("shares", || members.iter().all(|name| owned(&dev, name) == share as u64));
    browser.open(&format!("http://{}/#billing", dev.address));
    browser.has(count, "#partitions [data-level=ok]");
    Some(OpenPage { browser, dev, source, runtime })
}

impl OpenPage {
    fn press(&self, (key, number): (&str, u32)) {
        self.browser.press(key, number);
    }

    /// Goes on with Tab until the focus is where `wanted` says.
    fn tab_to(&self, wanted: &str) {
        for _ in 0..40 {
            self.press(TAB);
            if self.browser.value(&format!("document.activeElement.matches('{wanted}')")) == true {
                return;
            }
        }
        panic!("Tab does not lead to {wanted}");
    }
}

#[test]
fn page_shows_a_change_at_once_with_its_cause_and_asks_no_other_host() {
    let Some(opened) = open_page(&["ann", "bob"], 2) else { return };
    let OpenPage { browser, dev, source, runtime } = &opened;
    browser.shows("#title [data-level=ok]", "Healthy");

    browser.stop_polling();
    drop(member(runtime, dev, "eve", source));
    until("member", || dev.json(&["groups"])["groups"][0]["members"] == 3);
    browser.shows("#members", "eve");

    for name in ["ann", "bob", "eve"] {
        dev.json(&["drain", "billing", name, "--reason", "old host"]);
    }
    until("drained members", || dev.json(&["groups"])["groups"][0]["unowned"] == 4);
    browser.has(4, "#partitions [data-level=problem]");

    // The same words as those of `tenure why`.
    for (shown, subject) in [
        ("main .diagnosis", None),
        ("#details .diagnosis", Some("orders/1")),
        ("#details .diagnosis", Some("bob")),
    ] {
        let why = [&["why", "billing"], subject.as_slice()].concat();
        let diagnosis = &dev.json(&why)["diagnosis"];
        let cause = diagnosis["cause"].as_str().unwrap();
        if let Some(subject) = subject {
            browser.click("main", subject);
        }
        browser.shows(shown, cause);
        browser.shows(shown, &diagnosis["next"].as_str().unwrap().replace('`', ""));
        browser.press("Escape", 27);
    }

    let own = format!("http://{}/", dev.address);
    let requests = browser.requests();
    assert!(requests.len() > 5, "{requests:?}");
    assert!(requests.iter().all(|address| address.starts_with(&own)), "{requests:?}");
}

#[test]
#[ignore = "full tier"]
fn page_is_used_by_keyboard_alone() {
    let Some(opened) = open_page(&["ann", "bob"], 2) else { return };
    let OpenPage { browser, dev, .. } = &opened;
    opened.tab_to(".timeline button:nth-of-type(2)");
    opened.press(ENTER);
    browser.shows("#details[open] h2", "orders/1");
    browser.shows("#details", "Current owner");

    let to = if owner(dev, 1) == "ann" { "bob" } else { "ann" };
    opened.tab_to("#details .stack > .tools button");
    opened.press(ENTER);
    browser.shows(".preview", "1 partition");
    opened.tab_to("[name=reason]");
    browser.write("by keyboard");
    opened.press(ENTER);
    until("moved partition", || owner(dev, 1) == to);
    let history = dev.json(&["history", "billing", "orders/1"]).to_string();
    assert!(history.contains("by keyboard"), "{history}");
}

#[test]
fn another_site_can_link_to_the_page_but_cannot_call_a_node() {
    let Some(opened) = open_page(&["ann", "bob"], 2) else { return };
    let OpenPage { browser, dev, .. } = &opened;
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let other = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let mut request = [0; 4096];
            drop(stream.read(&mut request));
            let answer = "HTTP/1.1 200 OK\r\ncontent-type: text/html\r\ncontent-length: 5\r\n\
                          connection: close\r\n\r\nother";
            drop(stream.write_all(answer.as_bytes()));
        }
    });
    browser.open(&format!("http://{other}/"));
    browser.until("document.body?.innerText === 'other'", TIMEOUT);
    let call = |options: &str| {
        let path = format!("http://{}/api/Ownership/ListGroups", dev.address);
        let script = format!(
            "fetch('{path}', {{ method: 'POST', body: '{{}}', {options} }})\
             .then(answer => answer.type + ' ' + answer.status, () => 'refused')"
        );
        browser.value(&script)
    };
    assert_eq!(call("headers: { 'content-type': 'application/json' }"), "refused");
    // What a browser sends without asking first is refused by the node.
    assert_eq!(call("mode: 'no-cors'"), "opaque 0");
    let is_refused = |line: &str| line.contains("a call of another site was refused");
    for _ in 0..2 {
        dev.node.wait_for_line(is_refused, TIMEOUT).unwrap();
    }

    browser.value(&format!("location.href = 'http://{}/#billing'", dev.address));
    browser.has(4, ".lane");
}

#[test]
#[ignore = "full tier"]
fn page_fits_light_dark_and_narrow_screens() {
    let members = ["ann", "bob", "eve-with-a-name-as-long-as-those-that-orchestrators-give-7f9c"];
    let Some(opened) = open_page(&members, 4) else { return };
    opened.browser.check_layouts("group");

    opened.browser.click("#partitions", "orders/0");
    opened.browser.shows("#details", "Current owner");
    opened.browser.check_layouts("details");
}
