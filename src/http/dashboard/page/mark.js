// The Mark view: creates a watermarked copy of an image for each recipient.

import { requestJson, newId, showBusy, showMissing, showError } from "./api.js";
import { byId, h, setText, withLocked } from "./dom.js";
import { dropZone } from "./drop.js";
import { fromBase64, showBlob } from "./image.js";
import { recordLine } from "./records.js";
import { bytes, sentence } from "./format.js";

const NAME_CHARS_MAX = 48;

const form = byId("mark-form");
const message = byId("mark-message");
const result = byId("mark-result");
const copies = byId("mark-copies");
const [before, after] = [byId("mark-before"), byId("mark-after")];

/** The record id for each recipient. A second press of the button reuses it and makes no new records. */
const ids = new Map();

const image = dropZone(byId("mark-image"), () => {
  ids.clear();
  message.hidden = true;
  result.hidden = true;
  byId("mark-empty").hidden = false;
});

async function mark(submit) {
  submit.preventDefault();
  const names = form.elements.names;
  const recipients = [...new Set(names.value.split(/[\n,]/).map((name) => name.trim()))].filter(Boolean);
  if (!image.file) return showMissing(message, "Choose an image first.", form.elements.file);
  if (!recipients.length) return showMissing(message, "Name at least one recipient.", names);
  copies.replaceChildren();
  result.hidden = true;
  await withLocked(form, async () => {
    for (const [i, recipient] of recipients.entries()) {
      showBusy(message, `Marking copy ${i + 1} of ${recipients.length}, for ${recipient}…`);
      try {
        await makeCopy(recipient);
      } catch (error) {
        if (error.code === "idempotency_conflict") ids.delete(recipient);
        showError(message, `mark the copy for ${recipient}`, error);
        return;
      }
    }
    message.hidden = true;
    result.querySelector("h2").focus();
  });
}

async function makeCopy(recipient) {
  if (!ids.has(recipient)) ids.set(recipient, newId());
  const data = new FormData();
  data.set("file", image.file);
  data.set("for", recipient);
  data.set("title", form.elements.title.value.trim());
  const headers = { Accept: "application/json", "Idempotency-Key": ids.get(recipient) };
  const response = await requestJson("/api/mark", { method: "POST", body: data, headers });
  const copy = fromBase64(response.image_b64, response.media_type);
  if (!copies.children.length) {
    showBlob(before, image.file);
    showBlob(after, copy);
    flip(true, recipient);
    byId("mark-empty").hidden = true;
    result.hidden = false;
  }
  const name = copyName(image.file.name, recipient, response.media_type);
  const link = h("a", { class: "button", download: name, "aria-label": `Download ${name}` }, "Download");
  showBlob(link, copy);
  const { warnings, durability } = response;
  if (durability !== "quorum") warnings.push("only one node has the record, until it reaches a quorum");
  const notes = warnings.map((warning) => h("p", { class: "message warn" }, sentence(warning)));
  copies.append(h("li", {}, recordLine(recipient, `${name}, ${bytes(copy.size)}`, response.record), link, ...notes));
}

/** Returns a name such as `photo.press.jpg`. */
function copyName(file, recipient, type) {
  const safe = [...recipient].slice(0, NAME_CHARS_MAX).join("").replace(/[^\p{L}\p{N}\-_.@+]/gu, "_");
  const [, stem, extension] = /^(.*?)(?:\.([^.]*))?$/s.exec(file);
  const jpeg = /^(jpe?g?|jfif)$/i.test(extension) ? extension : "jpg";
  return `${stem}.${safe}.${type === "image/jpeg" ? jpeg : "png"}`;
}

/** Shows the copy or the original, in the same place. */
function flip(toCopy, recipient = after.dataset.for) {
  after.dataset.for = recipient;
  before.classList.toggle("away", toCopy);
  after.classList.toggle("away", !toCopy);
  setText(byId("mark-shown"), toCopy ? `The copy for ${recipient}` : "The original");
}

export function startMark() {
  form.addEventListener("submit", mark);
  form.elements.title.addEventListener("input", () => ids.clear());
  byId("mark-flip").addEventListener("click", () => flip(after.classList.contains("away")));
}
