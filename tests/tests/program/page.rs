//! The page of a node, in a real browser.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::path::Path;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use tenure_harness::servers::{Chromium, require};
use tenure_model::TopicName;
use tenure_sdk::testing::MemorySource;

use super::{Dev, LONGEST, leased_member, owner, until};

mod busy;

/// Nobody is to lose a lease here, however busy the machine is beside a browser.
const TTL_MS: u64 = 20_000;

const TAB: (&str, u32) = ("Tab", 9);
const ENTER: (&str, u32) = ("Enter", 13);
const RIGHT: (&str, u32) = ("ArrowRight", 39);

/// A node with a group, and its page.
struct Rig {
    browser: Chromium,
    dev: Dev,
    source: MemorySource,
    runtime: tokio::runtime::Runtime,
}

/// Each of the members owns `share` partitions.
fn rig(members: &[&str], share: usize) -> Option<Rig> {
    let browser = require(Chromium::start())?;
    let count = members.len() * share;
    let dev = Dev::start();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let source = MemorySource::new();
    source.create_topic(&TopicName::new("orders").unwrap(), u32::try_from(count).unwrap());
    for name in members {
        drop(leased_member(&runtime, &dev, name, &source, TTL_MS));
    }
    until("group", || dev.json(&["groups"])["groups"][0]["members"] == members.len());
    until("shares", || {
        dev.json(&["members", "billing"])["members"]
            .as_array()
            .is_some_and(|all| all.iter().all(|member| member["owned"] == share))
    });
    browser.open(&format!("http://{}/", dev.address));
    let held = "document.querySelectorAll('.cell[data-state=held]').length";
    browser.until(&format!("{held} === {count}"), LONGEST);
    Some(Rig { browser, dev, source, runtime })
}

impl Rig {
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
    let Some(rig) = rig(&["ann", "bob"], 2) else { return };
    let Rig { browser, dev, source, runtime } = &rig;
    let text = |id: &str| format!("document.getElementById('{id}').innerText");
    browser.until(&format!("{}.includes('Nothing is wrong')", text("wrong")), LONGEST);

    // What comes from here on comes by the watch, not by the page's look every two seconds.
    browser.value("for (let timer = 1; timer < 1000; timer++) clearInterval(timer)");
    drop(leased_member(runtime, dev, "eve", source, TTL_MS));
    until("member", || dev.json(&["groups"])["groups"][0]["members"] == 3);
    browser.until(&format!("{}.includes('eve')", text("members")), LONGEST);

    for name in ["ann", "bob", "eve"] {
        dev.json(&["drain", "billing", name, "--reason", "old host"]);
    }
    until("drained members", || dev.json(&["groups"])["groups"][0]["unowned"] == 4);
    browser.until("document.querySelectorAll('.cell[data-state=free]').length === 4", LONGEST);

    // The same words as those of `tenure why`.
    for (shown, subject) in [("wrong", None), ("cause", Some("orders/1")), ("cause", Some("bob"))] {
        let why = [&["why", "billing"], subject.as_slice()].concat();
        let diagnosis = &dev.json(&why)["diagnosis"];
        let cause = diagnosis["cause"].as_str().unwrap();
        if let Some(subject) = subject {
            browser.value(&format!(
                "[...document.querySelectorAll('.cell, .name')].find(one => \
                 one.title.startsWith('{subject}:') || one.textContent === '{subject}').click()"
            ));
        }
        browser.until(&format!("{}.includes({cause:?})", text(shown)), LONGEST);
        let next = diagnosis["next"].as_str().unwrap().replace('`', "");
        browser.until(&format!("{}.includes({next:?})", text(shown)), LONGEST);
    }

    let own = format!("http://{}/", dev.address);
    let requests = browser.requests();
    assert!(requests.len() > 5, "{requests:?}");
    assert!(requests.iter().all(|address| address.starts_with(&own)), "{requests:?}");
}

#[test]
fn page_is_used_by_keyboard_alone() {
    let Some(rig) = rig(&["ann", "bob"], 2) else { return };
    let Rig { browser, dev, .. } = &rig;
    // Each control is reached, the partitions of a group as one.
    let controls = "[...document.querySelectorAll('button')].filter(one => one.checkVisibility())";
    let beyond =
        format!("{controls}.filter(one => one.tabIndex < 0 && !one.matches('.cell')).length");
    assert_eq!(browser.value(&beyond), 0);
    rig.tab_to("#groups button");
    rig.tab_to(".cell");
    rig.press(RIGHT);
    rig.press(ENTER);
    browser.until("document.getElementById('part').innerText === 'orders/1'", LONGEST);
    browser.until("document.getElementById('past').innerText.includes('until now')", LONGEST);

    let to = if owner(dev, 1) == "ann" { "bob" } else { "ann" };
    rig.tab_to("#change");
    rig.press(ENTER);
    browser.until("document.getElementById('moves').innerText.includes('1 partition')", LONGEST);
    rig.tab_to("#reason");
    browser.write("by keyboard");
    rig.press(ENTER);
    until("moved partition", || owner(dev, 1) == to);
    let history = dev.json(&["history", "billing", "orders/1"]).to_string();
    assert!(history.contains("by keyboard"), "{history}");
}

#[test]
fn page_of_another_site_cannot_call_a_node() {
    let Some(rig) = rig(&["ann", "bob"], 2) else { return };
    let Rig { browser, dev, .. } = &rig;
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
    browser.until("document.body?.innerText === 'other'", LONGEST);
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
        dev.node.wait_for_line(is_refused, LONGEST).unwrap();
    }
}

/// Writes a picture of each into the folder that `TENURE_PICTURES` names, for people to look at.
#[test]
fn page_fits_light_dark_and_narrow_screens() {
    let members = ["ann", "bob", "eve-with-a-name-as-long-as-those-that-orchestrators-give-7f9c"];
    let Some(rig) = rig(&members, 20) else { return };
    let browser = &rig.browser;
    browser.value("document.querySelector('.cell').click()");
    browser.until("document.getElementById('past').innerText.includes('until now')", LONGEST);
    let mut colours = Vec::new();
    for (name, width, scheme) in
        [("light", 1300, "light"), ("dark", 1300, "dark"), ("phone", 390, "light")]
    {
        browser.show(width, 900, scheme);
        let too_wide = browser.value("document.documentElement.scrollWidth - innerWidth");
        assert!(too_wide.as_i64().unwrap() <= 0, "{name}: {too_wide} pixels too wide");
        colours.push(browser.value("getComputedStyle(document.body).backgroundColor"));
        if let Some(folder) = std::env::var_os("TENURE_PICTURES") {
            let picture = BASE64_STANDARD.decode(browser.picture()).unwrap();
            std::fs::write(Path::new(&folder).join(name).with_extension("png"), picture).unwrap();
        }
    }
    assert!(colours[0] != colours[1] && colours[0] == colours[2], "{colours:?}");
}
