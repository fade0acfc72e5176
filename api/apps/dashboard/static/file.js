// Shows a file in the row of its record: a link to save it, and the picture, the sound or a video's poster.

import { bytes, visible } from "./format.js";

const FILE_TYPE = "application/vnd.dayfly.file+json";
/** Not SVG: it can contain scripts, so nodes offer it only for saving. */
const PICTURES = /^image\/(png|jpeg|gif|webp|avif|bmp)$/;
/** A picture loads without a click, so a stranger must not be able to make every open page load gigabytes. */
const PICTURE_BYTES_MAX = 16 * 1024 * 1024;

export const filePath = (id) => `/v1/files/${encodeURIComponent(id)}?exact=1`;

/** Return the record's file manifest, or null. */
export function manifestIn({ raw, attributes }) {
  if (attributes?.type !== FILE_TYPE) return null;
  try {
    const { name, size, type, message, markdown } = JSON.parse(raw);
    const text = typeof message === "string" ? message : "";
    return typeof name === "string" && typeof type === "string" && Number.isInteger(size)
      ? { name, size, type, message: text, markdown: markdown === true }
      : null;
  } catch {
    // anybody can give a record this type
    return null;
  }
}

export function fileView(id, file) {
  const view = make("div", { className: "file" });
  view.append(
    make("a", { href: filePath(id), download: "", textContent: visible(file.name) }),
    make("span", { className: "muted", textContent: ` · ${bytes(file.size)} · ${visible(file.type)}` }),
  );
  if (file.type.startsWith("video/")) view.append(playerLink(id, file));
  const shown = preview(filePath(id), file);
  shown?.addEventListener("error", () =>
    shown.replaceWith(make("p", { className: "muted", textContent: "This file cannot be shown here." })),
  );
  if (shown) view.append(shown);
  return view;
}

/** Return a link to a file on another server, or null. No preview: the page must not load from elsewhere. */
export function linkView({ attach = "", filename = "" } = {}) {
  if (!/^https?:\/\//i.test(attach)) return null;
  const view = make("div", { className: "file" });
  view.append(
    make("a", { href: attach, target: "_blank", rel: "noopener noreferrer", textContent: visible(attach) }),
  );
  if (filename) view.append(make("span", { className: "muted", textContent: ` · ${visible(filename)}` }));
  return view;
}

/** Return the link into which videos.js puts the poster. It opens a new tab, so that uploads go on. */
function playerLink(id, { name }) {
  const link = make("a", {
    className: "poster",
    href: `/play/${encodeURIComponent(id)}?exact=1`,
    target: "_blank",
    ariaLabel: `Play ${visible(name)}`,
  });
  link.dataset.video = id;
  link.append(make("span", { textContent: "Play" }));
  return link;
}

function preview(src, { name, size, type }) {
  if (PICTURES.test(type) && size <= PICTURE_BYTES_MAX)
    return make("img", { loading: "lazy", draggable: false, alt: `Preview of ${visible(name)}`, src });
  return type.startsWith("audio/")
    ? make("audio", { controls: true, preload: "none", ariaLabel: visible(name), src })
    : null;
}

const make = (name, properties) => Object.assign(document.createElement(name), properties);
