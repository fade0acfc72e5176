// Says in words how far the job of a video is. Pure: it uses neither the page nor a clock.

import { duration, visible } from "./format.js";

/** Name a quality by its short side, so that an upright video is "1080p", too. */
export const qualityName = ({ width, height }) => `${Math.min(width, height)}p`;

export const sentence = (text) => (text ? `${text[0].toUpperCase()}${visible(text.slice(1))}.` : "");

export function jobWords({ state, node = "", left_s: leftS, qualities = [], tries = [], detail }) {
  const words = {
    waiting: "Waiting for a node to encode it.",
    encoding: `Encoding on ${visible(node)}${leftS ? `, about ${duration(leftS * 1000)} left` : ""}.`,
    ready: qualities.length
      ? `Ready: ${qualities.map(qualityName).join(" and ")}.`
      : "Ready. It has only sound.",
    dead: "Encoding has failed.",
    cancelled: tries.length ? "Encoding was cancelled." : "Not encoded.",
    off: "This cluster encodes no videos.",
  }[state];
  const error = state === "encoding" || state === "cancelled" ? "" : detail; // it belongs to an earlier try
  return error ? `${words.slice(0, -1)}${state === "ready" ? ", but" : ":"} ${visible(error)}.` : words;
}
