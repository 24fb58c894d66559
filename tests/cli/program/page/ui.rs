//! Operates the web UI through its labels. Every step waits for its element.

use std::ops::Deref;
use std::path::Path;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use tenure_harness::servers::{Chromium, require};
use tenure_harness::wait::TIMEOUT;

pub(super) struct Ui(Chromium);

impl Deref for Ui {
    type Target = Chromium;

    fn deref(&self) -> &Chromium {
        &self.0
    }
}

impl Ui {
    pub(super) fn start() -> Option<Self> {
        let browser = require(Chromium::start())?;
        browser.show(1300, 900, "light");
        Some(Self(browser))
    }

    /// Waits until the first element that matches `selector` contains `text`.
    pub(super) fn shows(&self, selector: &str, text: &str) {
        self.until(
            &format!("document.querySelector({selector:?})?.textContent.includes({text:?})"),
            TIMEOUT,
        );
    }

    /// Waits until `count` elements match `selector`.
    pub(super) fn has(&self, count: usize, selector: &str) {
        self.until(&format!("document.querySelectorAll({selector:?}).length === {count}"), TIMEOUT);
    }

    pub(super) fn click(&self, scope: &str, label: &str) {
        let script = format!(
            "{{ const all = [...document.querySelectorAll('{scope} :is(a, button:enabled)')];
                const control = all.find(one => one.textContent === {label:?} && one.checkVisibility());
                control?.click(); Boolean(control) }}"
        );
        self.until(&script, TIMEOUT);
    }

    pub(super) fn fill(&self, selector: &str, value: &str) {
        self.has(1, selector);
        self.value(&format!(
            "{{ const field = document.querySelector({selector:?}); field.value = {value:?};
                field.dispatchEvent(new Event('input', {{ bubbles: true }})) }}"
        ));
    }

    /// Confirms the open action dialog, and closes it.
    pub(super) fn confirm(&self, verb: &str, reason: &str) {
        self.confirm_with_result(verb, reason, "");
    }

    /// The same, after the dialog has shown `result`.
    pub(super) fn confirm_with_result(&self, verb: &str, reason: &str, result: &str) {
        self.fill("[name=reason]", reason);
        self.click("#action", verb);
        self.shows("#result", result);
        self.click("#action", "Close");
        self.has(0, "#action[open]");
    }

    pub(super) fn act(&self, scope: &str, verb: &str) {
        self.click(scope, &format!("{verb}…"));
        self.confirm(verb, "test");
    }

    /// Leaves the watch stream as the only cause of updates. Polling is the first timer of the page.
    pub(super) fn stop_polling(&self) {
        self.value("clearInterval(1)");
    }

    /// Checks light, dark and phone layouts. `TENURE_PICTURES` names a directory for screenshots.
    pub(super) fn check_layouts(&self, page: &str) {
        let mut colors = Vec::new();
        for (name, width, scheme) in
            [("phone", 390, "light"), ("dark", 1300, "dark"), ("light", 1300, "light")]
        {
            self.show(width, 1400, scheme);
            let excess = self.value("document.documentElement.scrollWidth - innerWidth");
            assert!(excess.as_i64().unwrap() <= 0, "{page}, {name}: {excess} pixels too wide");
            colors.push(self.value("getComputedStyle(document.body).backgroundColor"));

            if let Some(directory) = std::env::var_os("TENURE_PICTURES") {
                let file = Path::new(&directory).join(format!("{page}-{name}.png"));
                std::fs::write(file, BASE64_STANDARD.decode(self.picture()).unwrap()).unwrap();
            }
        }
        assert!(colors[0] != colors[1] && colors[0] == colors[2], "{colors:?}");
    }
}
