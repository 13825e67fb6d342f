// The drop zone for keys and certificates. Its text area holds what the form submits.

import { $, on } from "./console.js";
import { fromFile, fromText } from "./key_files.js";
import { send } from "./requests.js";

const MAX_FILE_BYTES = 1 << 20;

const NOUNS = {
  certificate: "a certificate", crl: "a revocation list", request: "a signing request", pkcs12: "a certificate with its private key",
  "private-key": "a private key", "locked-key": "a private key with a passphrase", "ssh-key": "a public key",
  "pgp-public": "an OpenPGP public key", "pgp-private": "an OpenPGP private key", "pgp-message": "an OpenPGP message",
  "json-key": "the key of a service account",
};

/** For each value of `data-drop`: the types that it takes, and how it asks for them. */
const ZONES = {
  identity: { types: ["pkcs12", "certificate", "private-key"], wanted: "a .pfx or .p12 file, or certificates and their unencrypted key" },
  certificate: { types: ["certificate"], wanted: "a certificate (.cer, .crt, .pem, .p7b)" },
  crl: { types: ["crl"], wanted: "a revocation list (.crl)" },
  "private-key": { types: ["private-key"], wanted: "an unencrypted private key (.key, .pem)" },
  "ssh-private-key": { types: ["private-key", "locked-key"], wanted: "a private key (.key, .pem, .ppk)" },
  "ssh-key": { types: ["ssh-key"], wanted: "an SSH public key (.pub)" },
  "pgp-public": { types: ["pgp-public"], wanted: "an OpenPGP public key (.asc, .gpg)" },
  "pgp-key": { types: ["pgp-public", "pgp-private"], wanted: "an OpenPGP key (.asc, .gpg)" },
  "json-key": { types: ["json-key"], wanted: "the key of a service account (.json)" },
};

const zoneOf = (element) => element.closest("[data-drop]");
const namesOf = (zone) => $("[type=hidden]", zone);
const join = (parts) => [...new Set(parts.map(({ text }) => `${text}\n`))].join("");
const showError = (zone, text) => Object.assign($("[role=alert]", zone), { textContent: text, className: text && "error" });

function showFiles(zone) {
  const names = namesOf(zone).value;
  $(".drop-empty", zone).hidden = Boolean(names);
  $(".drop-filled", zone).hidden = !names;
  $("[data-names]", zone).textContent = names;
}

function setFiles(zone, names, parts) {
  namesOf(zone).value = names.filter(Boolean).join(", ");
  $("textarea", zone).value = join(parts);
  $("textarea", zone).dispatchEvent(new Event("input", { bubbles: true }));
  $("[download]", zone)?.remove();
  $("output", zone).replaceChildren();
  showFiles(zone);
  $(parts.length ? "[data-clear]" : "[data-choose]", zone).focus();
  const text = join(parts.filter(({ type }) => ["certificate", "crl", "ssh-key"].includes(type)));
  if (text) send($("output", zone), { text });
}

/** Reads `files` into the zone. If one is of the wrong type, nothing changes. */
async function take(zone, files, adds) {
  if (!files.length || $("textarea", zone).matches(":disabled")) return;
  const { types, wanted } = ZONES[zone.dataset.drop];
  // A PKCS #12 file is complete, so it is never combined with another.
  const isComplete = ({ type }) => type === "pkcs12";
  const current = fromText($("textarea", zone).value);
  const keeps = adds && !current.some(isComplete);
  const parts = keeps ? current : [];
  const names = keeps ? [namesOf(zone).value] : [];
  for (const file of files) {
    const content = file.size > MAX_FILE_BYTES ? null : await file.arrayBuffer().catch(() => null);
    if (!content) return showError(zone, `${file.name} is too large or cannot be read. Choose ${wanted}.`);
    const found = fromFile(new Uint8Array(content));
    if (!found.length) return showError(zone, `${file.name} is not a key or certificate. Choose ${wanted}.`);
    const wrong = found.find(({ type }) => !types.includes(type));
    if (wrong) return showError(zone, `${file.name} contains ${NOUNS[wrong.type]}. Choose ${wanted}.`);
    if (found.some(isComplete)) return setFiles(zone, [file.name], found);
    parts.push(...found);
    names.push(file.name);
  }
  setFiles(zone, names, parts);
}

on("click", "[data-drop] [data-choose]", (button) => {
  const input = $("[type=file]", zoneOf(button));
  input.value = "";
  input.onchange = () => take(zoneOf(button), [...input.files], button.dataset.choose === "more");
  input.click();
});
on("click", "[data-drop] [data-clear]", (button) => setFiles(zoneOf(button), [], []));
on("input", "[data-drop] textarea", (area) => {
  area.ariaInvalid = null;
  showError(zoneOf(area), "");
});

for (const type of ["dragover", "dragleave", "drop"]) {
  on(type, "[data-drop]", (zone, event) => {
    if (!event.dataTransfer.types.includes("Files")) return;
    event.preventDefault();
    zone.classList.toggle("dragging", type === "dragover");
    // A certificate and its key are often dropped one after the other.
    if (type === "drop") take(zone, [...event.dataTransfer.files], zone.dataset.drop === "identity");
  });
}

on("click", "#replace-key", () => document.addEventListener("argosy:updated", () => $("#resource [data-choose]")?.focus(), { once: true }));

function prepare() {
  for (const zone of document.querySelectorAll("[data-drop]:has([data-formats]:empty)")) {
    $("[data-formats]", zone).textContent = `or drop ${ZONES[zone.dataset.drop].wanted}`;
    if (namesOf(zone).value && $("textarea", zone).value) showFiles(zone);
  }
}
document.addEventListener("argosy:updated", prepare);
prepare();
