// Sends the file of a form with `data-upload` as the body of a request, so that the node need not keep it in memory.

import { on } from "./console.js";

const fail = (text) => document.dispatchEvent(new CustomEvent("argosy:error", { detail: text }));

on("submit", "[data-upload]", async (form, event) => {
  event.preventDefault();
  const [file] = form.elements.content.files;
  const url = new URL(form.dataset.upload, location.href);
  url.searchParams.set("name", file.name);
  if (form.elements.replace.checked) url.searchParams.set("replace", "true");

  const button = form.querySelector("button");
  Object.assign(button, { disabled: true, ariaBusy: true });
  try {
    const response = await fetch(url, { method: "POST", headers: { "argosy-script": "true" }, body: file });
    if (response.headers.has("argosy-redirect")) location.assign(response.headers.get("argosy-redirect"));
    else if (response.headers.has("argosy-error")) fail(await response.text());
    else fail(`The upload failed with status ${response.status}. Try again.`);
  } catch {
    fail("The upload was interrupted. Reload the page to see whether the file has arrived.");
  }
  Object.assign(button, { disabled: false, ariaBusy: false });
});
