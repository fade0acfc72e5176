// Tags that name an emoji are shown as that emoji, as in ntfy: before the title, or before the text if there
// is none.

import EMOJI from "./gemoji.js";

const listed = (tags = "") =>
  tags
    .split(",")
    .map((tag) => tag.trim())
    .filter(Boolean);
const isEmoji = (tag) => Object.hasOwn(EMOJI, tag);

export const plainTags = (tags) => listed(tags).filter((tag) => !isEmoji(tag));

/** The emoji of the tags, each followed by a space. */
export const emojiOf = (tags) =>
  listed(tags)
    .filter(isEmoji)
    .map((tag) => `${EMOJI[tag]} `)
    .join("");
