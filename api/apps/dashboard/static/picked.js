// What the user drops, chooses or pastes, as files and folders to send.
//
// A folder is `{ name, list }`. `list(signal)` resolves to its entries: `{ path, file }`, or `{ path, why }`
// for what cannot be sent. Each path begins with the folder's name.

export const UNREADABLE = "The browser cannot read this.";

/** Call it within the event: afterwards the browser empties `items`. */
export function dropped({ items }) {
  return [...items]
    .filter(({ kind }) => kind === "file")
    .map((item) => {
      const entry = item.webkitGetAsEntry?.();
      return entry?.isDirectory
        ? { name: entry.name, list: (signal) => walk(entry, entry.name, signal, []) }
        : item.getAsFile();
    })
    .filter(Boolean);
}

export function chosenFolder(files) {
  const entries = [...files].map((file) => ({ path: file.webkitRelativePath, file }));
  return { name: entries[0]?.path.split("/")[0] ?? "Folder", list: async () => entries };
}

/** Spreadsheets put a picture beside the text of copied cells. In a field, the user means the text. */
export function pastedPictures({ clipboardData, target }, now) {
  if (clipboardData.types.includes("text/plain") && target.closest?.("input, textarea")) return [];
  const pictures = [...clipboardData.files].filter(({ type }) => type.startsWith("image/"));
  // Browsers call every screenshot `image.png`, which would make each a version of the one before.
  const local = new Date(now - new Date(now).getTimezoneOffset() * 60_000);
  const stamp = local.toISOString().slice(0, -1).replaceAll(":", "").replace(/[T.]/g, "-");
  return pictures.map(
    (file, at) =>
      new File([file], file.name.replace(/^image(?=\.\w+$)|^$/, `pasted-${stamp}${at ? `-${at}` : ""}`), {
        type: file.type,
      }),
  );
}

async function walk(entry, path, signal, found) {
  if (signal.aborted) return found;
  try {
    if (entry.isDirectory) {
      const children = await childrenOf(entry);
      if (!children.length) found.push({ path: `${path}/`, why: "An empty folder cannot travel." });
      for (const child of children) await walk(child, `${path}/${child.name}`, signal, found);
    } else {
      found.push({ path, file: await new Promise((resolve, reject) => entry.file(resolve, reject)) });
    }
  } catch {
    found.push({ path, why: UNREADABLE });
  }
  return found;
}

/** Chromium returns at most 100 entries for each call. */
async function childrenOf(folder) {
  const reader = folder.createReader();
  /** @type {FileSystemEntry[]} */
  const children = [];
  for (;;) {
    const batch = await new Promise((resolve, reject) => reader.readEntries(resolve, reject));
    if (!batch.length) return children.sort((a, b) => (a.name < b.name ? -1 : 1));
    children.push(...batch);
  }
}
