//! Drives headless Chromium with the DevTools protocol over a pair of pipes.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use base64::Engine;
use serde_json::{Value, json};

use super::limits;
use super::process::{self, Process};

/// Timeout for any wait on the page.
const PAGE_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum number of Tab presses to reach an element.
const MAX_TAB_STOPS: usize = 60;

/// Modifier key bits of the DevTools protocol.
const CONTROL: u8 = 2;
const SHIFT: u8 = 8;

/// A browser with one page.
pub struct Browser {
    messages: mpsc::Receiver<Value>,
    commands: File,
    last_id: u64,
    session: String,
    events: Vec<Value>,
    _process: Process,
    _folder: tempfile::TempDir,
}

impl Browser {
    /// Starts the browser with a blank page. `rules` is passed to Chromium's `--host-resolver-rules`.
    pub fn start(rules: &str) -> Self {
        let folder = super::temp_dir();
        let path = |name: &str| folder.path().join(name).display().to_string();
        let commands = path("commands");
        let responses = path("answers");
        for fifo in [&commands, &responses] {
            let mut command = process::command("mkfifo");
            command.arg(fifo);
            process::run(command, b"").assert_ok();
        }
        let mut command = process::command("sh");
        let script = "commands=$1 answers=$2; shift 2; exec chromium \"$@\" 3<\"$commands\" 4>\"$answers\"";
        command
            .env("HOME", folder.path())
            .args(["-c", script, "sh", &commands, &responses])
            .args([
                "--headless=new",
                "--no-sandbox",
                "--disable-gpu",
                "--disable-dev-shm-usage",
            ])
            .args([
                "--no-first-run",
                "--disable-background-networking",
                "--remote-debugging-pipe",
            ])
            .arg(format!("--user-data-dir={}", path("profile")))
            .arg(format!("--host-resolver-rules={rules}"))
            // The nodes use a self-signed certificate, as in a new installation.
            .arg("--ignore-certificate-errors")
            .arg("about:blank");
        let process = Process::start("chromium", command, &folder.path().join("log"));
        // Opening a FIFO blocks until the other side opens it too.
        let commands = File::options().write(true).open(commands).unwrap();
        let responses = BufReader::new(File::open(responses).unwrap());
        let (sender, messages) = mpsc::channel();
        std::thread::spawn(move || read_messages(responses, &sender));
        let mut browser = Self {
            messages,
            commands,
            last_id: 0,
            session: String::new(),
            events: Vec::new(),
            _process: process,
            _folder: folder,
        };
        browser.attach();
        browser
    }

    fn attach(&mut self) {
        let target = self.command("Target.createTarget", json!({"url": "about:blank"}));
        let attach = json!({"targetId": target["targetId"], "flatten": true});
        let session = self.command("Target.attachToTarget", attach);
        self.session = session["sessionId"].as_str().unwrap().to_owned();
        for domain in ["Page", "Runtime", "Log", "DOM"] {
            self.command(&format!("{domain}.enable"), json!({}));
        }
    }

    /// Sends a DevTools command and returns its result. Panics if the browser reports an error.
    #[track_caller]
    pub fn command(&mut self, method: &str, params: Value) -> Value {
        let mut response = self.exchange(method, params);
        assert!(response["error"].is_null(), "{method}: {}", response["error"]);
        response["result"].take()
    }

    #[track_caller]
    fn exchange(&mut self, method: &str, params: Value) -> Value {
        self.last_id += 1;
        let mut message = json!({"id": self.last_id, "method": method, "params": params});
        let is_page_command = !method.starts_with("Target.") && !method.starts_with("Browser.");
        if !self.session.is_empty() && is_page_command {
            message["sessionId"] = json!(self.session);
        }
        self.commands.write_all(message.to_string().as_bytes()).unwrap();
        self.commands.write_all(&[0]).unwrap();
        let deadline = Instant::now() + limits::CLIENT;
        loop {
            let remaining = deadline.saturating_duration_since(Instant::now());
            let Ok(response) = self.messages.recv_timeout(remaining) else {
                panic!("{method}: no response from the browser");
            };
            if response["id"] == json!(self.last_id) {
                return response;
            }
            self.events.push(response);
        }
    }

    /// Evaluates a JavaScript expression and returns its value, awaiting it if it is a promise.
    #[track_caller]
    pub fn evaluate(&mut self, expression: &str) -> Value {
        let params = json!({
            "expression": expression, "awaitPromise": true, "returnByValue": true, "userGesture": true,
        });
        let response = self.command("Runtime.evaluate", params);
        let exception = &response["exceptionDetails"];
        assert!(exception.is_null(), "{expression}: {exception}");
        response["result"]["value"].clone()
    }

    /// Waits until a JavaScript expression is truthy.
    #[track_caller]
    pub fn wait_until(&mut self, expression: &str) {
        let start = Instant::now();
        loop {
            // The expression can throw, and the command can fail, during a navigation.
            let guarded =
                format!("(() => {{ try {{ return Boolean({expression}) }} catch (e) {{ return false }} }})()");
            let params = json!({"expression": guarded, "returnByValue": true});
            if self.exchange("Runtime.evaluate", params)["result"]["result"]["value"] == json!(true) {
                return;
            }
            if start.elapsed() > PAGE_TIMEOUT {
                let text = self.evaluate("document.body.innerText");
                panic!("timed out after {PAGE_TIMEOUT:?} waiting for: {expression}; page text: {text}");
            }
            std::thread::sleep(limits::POLL_INTERVAL);
        }
    }

    /// Navigates to `url` and waits for the page to load.
    #[track_caller]
    pub fn navigate(&mut self, url: &str) {
        // Mark the current page, because it may have the same URL as the new one.
        self.evaluate("window.isLeft = true");
        self.command("Page.navigate", json!({"url": url}));
        self.wait_until(&format!(
            "!window.isLeft && location.href.startsWith({}) && document.readyState === 'complete'",
            json!(url)
        ));
    }

    /// Clicks the element that matches `selector`, using real mouse events at its position.
    #[track_caller]
    pub fn click(&mut self, selector: &str) {
        self.click_with(selector, 0);
    }

    /// Like [`click`](Self::click), with Shift held down.
    #[track_caller]
    pub fn shift_click(&mut self, selector: &str) {
        self.click_with(selector, SHIFT);
    }

    #[track_caller]
    fn click_with(&mut self, selector: &str, modifiers: u8) {
        let selector = json!(selector);
        self.wait_until(&format!("document.querySelector({selector})?.offsetParent !== null || document.querySelector({selector})?.checkVisibility()"));
        let position = self.evaluate(&format!(
            "(() => {{ const e = document.querySelector({selector}); e.scrollIntoView({{block: 'center'}}); \
             const r = e.getBoundingClientRect(); return [r.x + Math.min(r.width / 2, 30), r.y + r.height / 2]; }})()"
        ));
        for event_type in ["mousePressed", "mouseReleased"] {
            let params = json!({
                "type": event_type, "x": position[0], "y": position[1], "button": "left", "clickCount": 1, "modifiers": modifiers,
            });
            self.command("Input.dispatchMouseEvent", params);
        }
    }

    /// Types `text` into the focused element.
    pub fn type_text(&mut self, text: &str) {
        self.command("Input.insertText", json!({"text": text}));
    }

    /// Presses a named key, such as `Enter`. `code` is its Windows virtual key code.
    pub fn press(&mut self, key: &str, code: u32) {
        self.press_with(key, code, 0);
    }

    /// Like [`press`](Self::press), with Control held down.
    pub fn press_with_control(&mut self, key: &str, code: u32) {
        self.press_with(key, code, CONTROL);
    }

    /// Presses Tab until the element that matches `selector` has the focus.
    #[track_caller]
    pub fn tab_to(&mut self, selector: &str) {
        self.tab_with(selector, 0);
    }

    /// Like [`tab_to`](Self::tab_to), with Shift+Tab.
    #[track_caller]
    pub fn tab_back_to(&mut self, selector: &str) {
        self.tab_with(selector, SHIFT);
    }

    #[track_caller]
    fn tab_with(&mut self, selector: &str, modifiers: u8) {
        let has_focus = format!("document.activeElement.matches({})", json!(selector));
        for _ in 0..MAX_TAB_STOPS {
            if self.evaluate(&has_focus) == json!(true) {
                return;
            }
            self.press_with("Tab", 9, modifiers);
        }
        panic!("{selector} is not reachable with Tab");
    }

    fn press_with(&mut self, key: &str, code: u32, modifiers: u8) {
        for event_type in ["keyDown", "keyUp"] {
            let mut params = json!({
                "type": event_type, "key": key, "code": key, "windowsVirtualKeyCode": code, "modifiers": modifiers,
            });
            if key == "Enter" && event_type == "keyDown" {
                params["text"] = json!("\r");
            }
            self.command("Input.dispatchKeyEvent", params);
        }
    }

    /// Drags files or folders onto the middle of the page.
    pub fn drop_files(&mut self, paths: &[&Path]) {
        let files: Vec<_> = paths.iter().map(|path| path.display().to_string()).collect();
        for event_type in ["dragEnter", "dragOver", "drop"] {
            let data = json!({"items": [], "files": files, "dragOperationsMask": 1});
            self.command(
                "Input.dispatchDragEvent",
                json!({"type": event_type, "x": 400, "y": 400, "data": data}),
            );
        }
    }

    /// Clicks a button that opens the file chooser, and selects `paths` (files, or one folder).
    #[track_caller]
    pub fn pick_files(&mut self, selector: &str, paths: &[&Path]) {
        self.pick_files_with(paths, |browser| browser.click(selector));
    }

    /// Runs `open_chooser`, which must open the file chooser, and selects `paths` (files, or one folder).
    #[track_caller]
    pub fn pick_files_with(&mut self, paths: &[&Path], open_chooser: impl FnOnce(&mut Self)) {
        self.command("Page.setInterceptFileChooserDialog", json!({"enabled": true}));
        open_chooser(self);
        let chooser = self.wait_for_event("Page.fileChooserOpened");
        let files: Vec<_> = paths.iter().map(|path| path.display().to_string()).collect();
        let picked = json!({"files": files, "backendNodeId": chooser["backendNodeId"]});
        self.command("DOM.setFileInputFiles", picked);
    }

    /// Saves all further downloads in `folder`.
    pub fn set_download_dir(&mut self, folder: &Path) {
        let params = json!({"behavior": "allow", "downloadPath": folder});
        self.command("Browser.setDownloadBehavior", params);
    }

    /// Waits for the next event named `method` and returns its parameters.
    #[track_caller]
    fn wait_for_event(&mut self, method: &str) -> Value {
        let start = Instant::now();
        loop {
            if let Some(index) = self.events.iter().position(|event| event["method"] == method) {
                return self.events.remove(index)["params"].clone();
            }
            assert!(start.elapsed() < PAGE_TIMEOUT, "no {method} within {PAGE_TIMEOUT:?}");
            self.evaluate("1");
            std::thread::sleep(limits::POLL_INTERVAL);
        }
    }

    /// Sets the viewport size in pixels and the preferred color scheme.
    pub fn set_viewport(&mut self, width: u32, height: u32, dark: bool) {
        let mobile = width < 600;
        let size = json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": mobile});
        self.command("Emulation.setDeviceMetricsOverride", size);
        let scheme = if dark { "dark" } else { "light" };
        let features = json!({"features": [{"name": "prefers-color-scheme", "value": scheme}]});
        self.command("Emulation.setEmulatedMedia", features);
    }

    /// Saves a screenshot in `target/screenshots`.
    pub fn screenshot(&mut self, name: &str) {
        let folder = super::target_dir().join("screenshots");
        std::fs::create_dir_all(&folder).unwrap();
        let capture = self.command("Page.captureScreenshot", json!({"format": "png"}));
        let bytes = base64::engine::general_purpose::STANDARD.decode(capture["data"].as_str().unwrap());
        std::fs::write(folder.join(format!("{name}.png")), bytes.unwrap()).unwrap();
    }

    /// Returns the page's errors so far: exceptions, logged errors and Content Security Policy violations.
    pub fn page_errors(&mut self) -> Vec<String> {
        self.evaluate("1");
        let errors = self.events.iter().filter_map(|event| match event["method"].as_str() {
            Some("Runtime.exceptionThrown") => Some(event["params"]["exceptionDetails"].to_string()),
            Some("Log.entryAdded") => {
                let entry = &event["params"]["entry"];
                // Chromium logs every HTTP error status, even one that a script expects.
                let is_relevant = entry["level"] == "error" && entry["source"] != "network";
                is_relevant.then(|| entry.to_string())
            }
            _ => None,
        });
        errors.collect()
    }

    /// Returns the serious and critical accessibility violations that axe finds on the page.
    ///
    /// Frames are skipped, because they contain a user's file or the browser's built-in viewer.
    pub fn accessibility_violations(&mut self) -> Vec<String> {
        let source = super::target_dir().join("axe/axe.min.js");
        let source =
            std::fs::read_to_string(source).expect("axe is missing; run `tests/run --part integration` to install it");
        if self.evaluate("typeof axe") == json!("undefined") {
            self.evaluate(&format!("{source}; 1"));
        }
        let violations = self.evaluate(
            "axe.run(document, { iframes: false })\
             .then((all) => all.violations.filter((one) => ['serious', 'critical'].includes(one.impact))\
             .map((one) => `${one.id}: ${one.help}: ${one.nodes.map((node) => node.html + ' ' + node.failureSummary).join('; ')}`))",
        );
        let violations = violations.as_array().unwrap();
        violations
            .iter()
            .map(|violation| violation.as_str().unwrap_or_default().to_owned())
            .collect()
    }
}

/// Forwards the browser's NUL-terminated JSON messages to `sender`.
fn read_messages(mut responses: BufReader<File>, sender: &mpsc::Sender<Value>) {
    loop {
        let mut bytes = Vec::new();
        let read = responses.read_until(0, &mut bytes);
        if read.is_err() || bytes.pop() != Some(0) {
            return;
        }
        let Ok(message) = serde_json::from_slice(&bytes) else {
            return;
        };
        if sender.send(message).is_err() {
            return;
        }
    }
}
