// Enters the fields of the address, such as `?source.path=/in`, into the generated form, and has it drawn again.
// The form is ready when `#editing` is gone.
(() => {
  const form = document.querySelector("#resource");
  if (!form || !location.search) return;
  const edits = new URLSearchParams([...new URLSearchParams(location.search)].map(([path, value]) => [`spec.${path}`, value]));
  for (const control of form.querySelectorAll("[name^='spec.'], [data-folder]")) control.remove();
  const button = Object.assign(document.createElement("button"), { id: "editing" });
  button.dataset.post = `${form.dataset.post}?${edits}`;
  form.append(button);
  button.click();
})();
