// The controls of forms: tabs, conditional parts, the folder picker, permission presets and schedules.

import { $, on } from "./console.js";
import "./drop_zone.js";
import { send } from "./requests.js";

const all = (selector, root = document) => [...root.querySelectorAll(selector)];
const byId = (id) => document.getElementById(id);

function showRelevant() {
  for (const panel of all(".tabs ~ [data-tab]")) panel.hidden = panel.dataset.tab !== panel.form.elements.tab.value;
  for (const part of all("[data-if]")) {
    const fields = new FormData(part.closest("form"));
    const conditions = part.dataset.if.split(", ").map((condition) => condition.split(" "));
    part.hidden = !conditions.every(([name, ...values]) => values.includes(fields.get(name)));
  }
  // A server that is still to be created cannot be browsed.
  for (const button of all("[data-folder]")) button.hidden = byId(button.dataset.storage).value.startsWith("/");
}

const chosenByUser = new WeakSet();
on("change", "form", (form, { target }) => {
  chosenByUser.add(target);
  const [name, value] = target.dataset.proposes?.split(" ") ?? [];
  const field = name && form.elements[name];
  if (field && !chosenByUser.has(field)) {
    if (field.type === "checkbox") field.checked = value === "on";
    else field.value = value;
  }
  showRelevant();
});

// A text file goes into a text area, which is what the form submits. Excel writes "Unicode Text" in UTF-16.
on("change", "[data-read-into]", async ({ files: [file], dataset }) => {
  if (!file) return;
  const area = byId(dataset.readInto);
  const fail = (detail) => document.dispatchEvent(new CustomEvent("argosy:error", { detail }));
  area.value = "";
  if (file.size > Number(dataset.maxBytes)) return fail(`${file.name} is too large. Split it into smaller files.`);
  try {
    const bytes = new Uint8Array(await file.arrayBuffer());
    const encoding = { 0xff: "utf-16le", 0xfe: "utf-16be" }[bytes[0]] ?? "utf-8";
    area.value = new TextDecoder(encoding, { fatal: true }).decode(bytes);
    area.dispatchEvent(new Event("input", { bubbles: true }));
  } catch {
    fail(`${file.name} cannot be read as text. Save it as CSV in UTF-8.`);
  }
});

on("keydown", ".trial input", (_, event) => {
  if (event.key !== "Enter") return;
  event.preventDefault();
  byId("test-again").click();
});

// Once the host key is in the form, the test continues with the login.
on("click", "[data-retest]", () => document.addEventListener("argosy:updated", () => byId("run-test").click(), { once: true }));

/** The controls for the storage and the folder that the picker fills in. */
let picked;
on("click", "[data-folder]", (button) => {
  picked = [button.dataset.storage, button.dataset.folder].map(byId);
  const path = picked[1].value.replace(/[^/]*\{.*/, "");
  send(button, { storage: picked[0].value, path }, "/console/folders");
});
on("argosy:updated", "#plan", () => byId("page-menu").hidePopover());
on("argosy:updated", "#picker", (dialog) => dialog.open || dialog.showModal());
on("click", "[data-pick]", ({ dataset, value }) => {
  const [storage, folder] = picked;
  if (storage.options && ![...storage.options].some((option) => option.value === dataset.pick)) storage.add(new Option(dataset.pick));
  storage.value = dataset.pick;
  folder.value = folder.value.endsWith("/{username}") ? `${value.replace(/\/$/, "")}/{username}` : value;
  folder.dispatchEvent(new Event("input", { bubbles: true }));
  byId("picker").close();
});

// A folder inherits what the rows above it allow, so a preset also denies the rest of that.
// No preset allows symbolic links, so a denial of them fits every preset and is left alone.
const deniesLinks = (row) => $("[name$='.deny'][value=links]", row).checked;
const boxes = (row, list) => all(`[type=checkbox][name$=".${list}"]`, row).filter((box) => box.value !== "links" || !deniesLinks(row));
const checked = (row, list) => boxes(row, list).filter((box) => box.checked).map((box) => box.value);
const folderOf = (row) => `/${$("[name$='.path']", row).value.trim()}/`.replace(/\/+/g, "/");
const hasPattern = (row) => all("[name$='.glob'], [name$='.regex']", row).some((input) => input.value);

const isGlobal = (row) => Boolean($("[name^='spec.grants.']", row));

function inherited(row, list) {
  const applies = (other) => other !== row && (isGlobal(other) || other.parentElement === row.parentElement);
  const isAbove = (other) => !hasPattern(other) && folderOf(row).startsWith(folderOf(other));
  return all(".permissions tbody").filter(applies).filter(isAbove).flatMap((other) => checked(other, list));
}

function presetLists(row, preset) {
  const allow = preset.split(" ");
  // A row for every folder can meet any permission of a home.
  const others = isGlobal(row) ? boxes(row, "allow").map((box) => box.value).filter((name) => name !== "links") : inherited(row, "allow");
  return { allow, deny: others.filter((operation) => !allow.includes(operation)) };
}

/** Selects the preset that says what `row` does, or else Custom. */
function detectPreset(row) {
  const fits = ({ value }) => {
    const lists = presetLists(row, value);
    const isBlocked = inherited(row, "deny").some((operation) => lists.allow.includes(operation));
    return !isBlocked && ["allow", "deny"].every((list) => boxes(row, list).every((box) => box.checked === lists[list].includes(box.value)));
  };
  const select = $("[data-preset]", row);
  select.value = (!hasPattern(row) && [...select.options].find(fits)?.value) || "";
}

on("change", ".permissions", (table) => {
  [...table.tBodies].filter(hasPattern).forEach(detectPreset);
  const rows = [...table.tBodies].filter((row) => $("[data-preset]", row).value);
  for (const row of rows.sort((left, right) => folderOf(left).length - folderOf(right).length)) {
    for (const [list, operations] of Object.entries(presetLists(row, $("[data-preset]", row).value))) {
      for (const box of boxes(row, list)) box.checked = operations.includes(box.value);
    }
    detectPreset(row);
  }
});

const partsOf = (schedule) => Object.fromEntries(all("[data-part]", schedule).map((part) => [part.dataset.part, part]));

function toCron(pattern, parts) {
  const time = parts.time.value.split(":").map(Number).reverse().join(" ");
  return pattern.split(" ").map((word) => (word === "time" ? time : parts[word]?.value ?? word)).join(" ");
}

/** Shows the controls that the chosen pattern needs, and the next runs. */
function showSchedule(schedule) {
  const { repeat, ...parts } = partsOf(schedule);
  for (const [name, part] of Object.entries(parts)) part.hidden = !repeat.value.split(" ").includes(name);
  const [zone, holidays] = ["time_zone", "holidays"].map((name) => $(`[name$=${name}]`, repeat.form));
  send($("output", schedule), { cron: parts.cron.value, zone: zone?.value || zone?.placeholder || "", holidays: holidays?.value ?? "" }, "/console/schedule");
}

function readSchedule(schedule) {
  const parts = partsOf(schedule);
  const [minute, hour, day, , weekday] = parts.cron.value.split(" ");
  const time = [hour, minute].map((number) => number?.padStart(2, "0")).join(":");
  if (/^\d\d:\d\d$/.test(time)) parts.time.value = time;
  for (const [select, value] of [[parts.day, day], [parts.weekday, weekday]]) {
    select.selectedIndex = Math.max(0, [...select.options].findIndex((option) => option.value === value));
  }
  parts.repeat.value = [...parts.repeat.options].find(({ value }) => toCron(value, parts) === parts.cron.value).value;
  showSchedule(schedule);
}

on("input", ".schedule", (schedule, { target }) => {
  const parts = partsOf(schedule);
  if (target !== parts.cron) parts.cron.value = toCron(parts.repeat.value, parts);
  showSchedule(schedule);
});
on("change", "[name$=time_zone], [name$=holidays]", () => all(".schedule").forEach(showSchedule));

function prepare(root) {
  showRelevant();
  all(".permissions tbody", root).forEach(detectPreset);
  all(".schedule", root).forEach(readSchedule);
}
document.addEventListener("argosy:updated", ({ target }) => prepare(target));
prepare(document);
