// The details and the live tail of the Activity page. The server sends both as HTML.

import { send } from "./requests.js";

document.addEventListener("toggle", ({ target: row }) => {
  if (!row.matches(".event[open]") || row.lastElementChild.hasChildNodes()) return;
  row.dataset.into = row.lastElementChild.id;
  send(row, { id: row.dataset.event }, "/console/activity/event");
}, true);
if (new URLSearchParams(location.search).get("id")) document.querySelector(".event")?.toggleAttribute("open", true);

const MAX_ROWS = 500;
const list = document.querySelector("[data-stream]");

if (list) {
  const source = new EventSource(list.dataset.stream);
  const show = (textContent, tone) => Object.assign(document.getElementById("live-state"), { textContent, className: `badge ${tone}` });
  for (const name of ["begin", "heartbeat"]) {
    source.addEventListener(name, ({ data }) => {
      const nodes = JSON.parse(data).missing.map(({ node }) => node).join(", ");
      show(nodes ? `Live, without ${nodes}` : "Live", nodes ? "warning" : "ok");
    });
  }
  source.addEventListener("error", () => {
    show(source.readyState === EventSource.CLOSED ? "Stopped; reload the page" : "Reconnecting", "warning");
  });
  source.addEventListener("record", ({ data }) => {
    const row = Object.assign(document.createElement("template"), { innerHTML: JSON.parse(data) }).content.firstElementChild;
    if (!row || list.querySelector(`[data-event="${CSS.escape(row.dataset.event)}"]`)) return;
    list.prepend(row);
    row.dispatchEvent(new Event("argosy:updated", { bubbles: true }));
    list.children[MAX_ROWS]?.remove();
  });
}
