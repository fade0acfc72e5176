// The page's address says what it shows: `/?prefix=home/&search=open` filters the records, and `#name=NAME`,
// `#check=NAME` or `#record=ID` opens a dialog above them. The path is always `/`, because any other could be
// a topic. After a name, `&at=TIME` picks one of its values, by Unix milliseconds.

const listeners = [];

/** Return the view that the address names. A missing part is an empty string. */
export function currentView() {
  const query = new URLSearchParams(location.search);
  const fragment = new URLSearchParams(location.hash.slice(1));
  return {
    prefix: query.get("prefix") ?? "",
    search: query.get("search") ?? "",
    name: fragment.get("name") ?? "",
    at: /^\d{1,15}$/.exec(fragment.get("at") ?? "")?.[0] ?? "",
    check: fragment.get("check") ?? "",
    record: fragment.get("record") ?? "",
  };
}

export function addressOf({ prefix = "", search = "", name = "", at = "", check = "", record = "" }) {
  return `/${encoded("?", { prefix, search })}${fragmentOf({ name, at: name && at, check, record })}`;
}

/** Return a relative link to a dialog. It keeps the filter of the records. */
export function fragmentOf(parts) {
  return encoded("#", parts);
}

function encoded(sign, parts) {
  const pairs = Object.entries(parts).filter(([, value]) => value);
  return pairs.length ? `${sign}${new URLSearchParams(pairs)}` : "";
}

/** Change these parts of the view. Without `replace`, the browser's Back returns to the view before. */
export function navigate(parts, { replace = false } = {}) {
  const address = addressOf({ ...currentView(), ...parts });
  if (replace || address === addressOf(currentView())) noteInAddress(parts);
  else history.pushState(null, "", address);
  for (const listener of listeners) listener();
}

/** Write into the address what the page already shows. */
export function noteInAddress(parts) {
  history.replaceState(null, "", addressOf({ ...currentView(), ...parts }));
}

/** Call `listener` whenever the view may have changed. */
export function onNavigate(listener) {
  listeners.push(listener);
  addEventListener("popstate", listener);
}
