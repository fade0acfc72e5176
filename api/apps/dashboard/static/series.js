// Which series a record belongs to, and its place in it. Pure. Mirrors validator/series.py.

const WHOLE = "//";

/** Without the attribute `series`, the id is the name: a file's first version has none. */
export function nameOf({ id, attributes: { series = "" } = {} }) {
  if (!series.startsWith(WHOLE)) return series ? id.slice(0, id.lastIndexOf("/") + 1) + series : id;
  const bytes = (run) => Uint8Array.from(run.slice(1).split("%"), (hex) => parseInt(hex, 16));
  return (
    series.slice(WHOLE.length).replace(/(%[0-9a-f]{2})+/gi, (run) => new TextDecoder().decode(bytes(run))) ||
    id
  );
}

/** ntfy's "clear" and "delete" are about a series, but are none of its values. */
export const isValue = ({ attributes: { ends = "" } = {} }) => ends !== "clear" && ends !== "delete";

export function isNewer(a, b) {
  const [timeA, timeB] = [a, b].map(({ time_stamp, attributes: { planned = "" } = {} }) =>
    /^\d{1,18}$/.test(planned) ? Number(planned) : time_stamp,
  );
  return timeA === timeB ? a.digest > b.digest : timeA > timeB;
}
