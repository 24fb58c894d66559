//! A headless Chromium, driven by the protocol of its developer tools.

use std::cell::{Cell, RefCell};
use std::env;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::{Missing, wait_until};
use crate::wait::TIMEOUT;

const PART: &str = "Chromium";

/// Chromium reads commands from descriptor 3 and writes answers to 4. It ends when nobody holds the other end of them any
/// more, so that none is left behind by a killed test.
const START: &str = r#"exec "$@" 3<&0 4>&1 </dev/null >/dev/null 2>&1"#;

/// Nothing of its own goes over the network.
const FLAGS: [&str; 8] = [
    "--headless",
    "--remote-debugging-pipe",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
];

/// A browser with one page. Dropping it ends it.
#[derive(Debug)]
pub struct Chromium {
    browser: Child,
    commands: RefCell<Option<ChildStdin>>,
    messages: Receiver<Value>,
    last_id: Cell<u64>,
    session: String,
    /// Addresses of all that the page has asked for.
    requests: RefCell<Vec<String>>,
    _profile: TempDir,
}

impl Chromium {
    /// Starts it with an empty page.
    ///
    /// # Errors
    ///
    /// [`Missing`] where there is none in `PATH`, or in the fast tier.
    ///
    /// # Panics
    ///
    /// When it is there and does not start.
    pub fn start() -> Result<Self, Missing> {
        let program = find().ok_or_else(|| {
            Missing::new(PART, "none in PATH; apt-get install chromium, or run tests/run as root")
        })?;
        let profile = TempDir::new().expect("a temporary folder can be made");
        let mut command = Command::new("sh");
        command.args(["-c", START, "start"]).arg(program).args(FLAGS);
        command.arg(format!("--user-data-dir={}", profile.path().display()));
        if rustix::process::geteuid().is_root() {
            command.arg("--no-sandbox");
        }
        command.arg("about:blank").process_group(0);
        let mut browser =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("sh starts");
        let commands = RefCell::new(browser.stdin.take());
        let mut answers = BufReader::new(browser.stdout.take().expect("stdout is piped"));
        let (sender, messages) = channel();
        thread::spawn(move || {
            let mut bytes = Vec::new();
            while answers.read_until(0, &mut bytes).is_ok_and(|count| count > 0) {
                let message = serde_json::from_slice(&bytes[..bytes.len() - 1]);
                bytes.clear();
                if message.is_ok_and(|message| sender.send(message).is_err()) {
                    return;
                }
            }
        });
        let mut chromium = Self {
            browser,
            commands,
            messages,
            last_id: Cell::new(0),
            session: String::new(),
            requests: RefCell::default(),
            _profile: profile,
        };
        let target = chromium.call("Target.createTarget", json!({ "url": "about:blank" }));
        let attach = json!({ "targetId": target["targetId"], "flatten": true });
        let attached = chromium.call("Target.attachToTarget", attach);
        chromium.session = attached["sessionId"].as_str().expect("a session has an id").to_owned();
        chromium.call("Network.enable", json!({}));
        chromium.call("Page.enable", json!({}));
        Ok(chromium)
    }

    /// Gives a command of the protocol, and waits for its answer.
    ///
    /// # Panics
    ///
    /// When it is refused, or not answered in time.
    pub fn call(&self, method: &str, parameters: Value) -> Value {
        let id = self.last_id.get() + 1;
        self.last_id.set(id);
        let mut command = json!({ "id": id, "method": method, "params": parameters });
        if !self.session.is_empty() {
            command["sessionId"] = json!(self.session);
        }
        let mut commands = self.commands.borrow_mut();
        let pipe = commands.as_mut().expect("the pipe is there until drop");
        pipe.write_all(format!("{command}\0").as_bytes()).expect("Chromium reads commands");
        loop {
            let message = self.messages.recv_timeout(TIMEOUT);
            let mut message = message.unwrap_or_else(|error| panic!("{method}: {error}"));
            if message["method"] == "Network.requestWillBeSent" {
                let address = message["params"]["request"]["url"].as_str().unwrap_or_default();
                self.requests.borrow_mut().push(address.to_owned());
            }
            if message["id"] == id {
                assert!(message["error"].is_null(), "{method}: {message}");
                return message["result"].take();
            }
        }
    }

    /// Opens an address.
    pub fn open(&self, address: &str) {
        self.call("Page.navigate", json!({ "url": address }));
    }

    /// Value of a JavaScript expression in the page; a promise is waited for.
    ///
    /// # Panics
    ///
    /// When the expression throws.
    pub fn value(&self, expression: &str) -> Value {
        let asked =
            json!({ "expression": expression, "awaitPromise": true, "returnByValue": true });
        let mut answer = self.call("Runtime.evaluate", asked);
        assert!(answer["exceptionDetails"].is_null(), "{expression}: {answer}");
        answer["result"]["value"].take()
    }

    /// Waits until a JavaScript expression is true in the page.
    ///
    /// # Panics
    ///
    /// When it is not in time.
    pub fn until(&self, expression: &str, timeout: Duration) {
        let is_true = wait_until(timeout, || self.value(expression) == true);
        assert!(is_true, "not within {timeout:?}: {expression}\n{}", self.text());
    }

    /// What the page says to its reader.
    #[must_use]
    pub fn text(&self) -> String {
        self.value("document.body?.innerText").as_str().unwrap_or_default().to_owned()
    }

    /// Presses a key: its name as pages are told it, and its number.
    pub fn press(&self, key: &str, number: u32) {
        let text = if key == "Enter" { "\r" } else { "" };
        for kind in ["keyDown", "keyUp"] {
            let event = json!({
                "type": kind, "key": key, "code": key, "windowsVirtualKeyCode": number, "text": text,
            });
            self.call("Input.dispatchKeyEvent", event);
        }
    }

    /// Types a text where the focus is.
    pub fn write(&self, text: &str) {
        self.call("Input.insertText", json!({ "text": text }));
    }

    /// Shows the page in a window of this size, `light` or `dark`.
    pub fn show(&self, width: u32, height: u32, scheme: &str) {
        let size =
            json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": false });
        self.call("Emulation.setDeviceMetricsOverride", size);
        let scheme = json!({ "name": "prefers-color-scheme", "value": scheme });
        self.call("Emulation.setEmulatedMedia", json!({ "features": [scheme] }));
    }

    /// The page as a PNG picture in the form Base64.
    #[must_use]
    pub fn picture(&self) -> String {
        let picture = self.call("Page.captureScreenshot", json!({}));
        picture["data"].as_str().expect("a picture is a text").to_owned()
    }

    /// Addresses of everything that the page has asked for so far.
    #[must_use]
    pub fn requests(&self) -> Vec<String> {
        // Reads what has come in.
        self.value("0");
        self.requests.borrow().clone()
    }
}

impl Drop for Chromium {
    fn drop(&mut self) {
        drop(self.commands.borrow_mut().take());
        if let Err(error) = self.browser.wait() {
            tracing::warn!(%error, "the browser was waited for by somebody else");
        }
    }
}

fn find() -> Option<PathBuf> {
    let folders = env::var_os("PATH")?;
    let programs = ["chromium", "chromium-browser", "google-chrome"];
    let mut paths =
        env::split_paths(&folders).flat_map(|folder| programs.map(|program| folder.join(program)));
    paths.find(|path| path.is_file())
}
