// The name and the shape of each state of a node. No state is shown by its colour alone.

import { duration } from "./format.js";

const WORDS = {
  self: "this node",
  up: "up",
  suspect: "not answering",
  lost: "cannot be reached",
  member: "up, not connected to this node",
};

const LABELS = { up: "", member: "", lost: "lost", suspect: "silent", stopped: "stopped" };

/** A short name for the map, which has room for one word. */
export const stateLabel = (node) => LABELS[node.state] ?? stateWords(node);

export function stateWords({ state, via, left_s: leftS }) {
  if (state === "member" && via) return `up, through ${via}`;
  if (state === "stopped")
    return `stopped ${duration(leftS < 60 ? leftS * 1000 : Math.floor(leftS / 60) * 60_000)} ago`;
  return WORDS[state] ?? state;
}

/** SVG paths around the origin, with a radius of about 8 units. */
export const SHAPES = {
  self: "M-9 0a9 9 0 1 0 18 0a9 9 0 1 0-18 0M-4 0a4 4 0 1 1 8 0a4 4 0 1 1-8 0",
  up: "M-8 0a8 8 0 1 0 16 0a8 8 0 1 0-16 0",
  suspect: "M0-9.500 9.500 7H-9.500Z",
  lost: "M-7-4.500-4.500-7 0-2.500 4.500-7 7-4.500 2.500 0 7 4.500 4.500 7 0 2.500-4.500 7-7 4.500-2.500 0Z",
  member:
    "M-6.500 0a6.500 6.500 0 1 0 13 0a6.500 6.500 0 1 0-13 0M-4.500 0a4.500 4.500 0 1 1 9 0a4.500 4.500 0 1 1-9 0",
  stopped: "M-4 0a4 4 0 1 0 8 0a4 4 0 1 0-8 0",
};
