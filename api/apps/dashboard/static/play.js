// The page that plays a video: the uploaded file at once, and its qualities when they are ready.

import { $ } from "./dom.js";
import { bytes, clock, duration, visible } from "./format.js";
import { jobWords, qualityName, sentence } from "./job.js";
import { PAGE, checkSession, enter } from "./session.js";
import { Stream, canStream } from "./stream.js";

const ASK_MS = 2000;
const ASK_TIMEOUT_MS = 5000;

const video = $("video");
const exact = new URLSearchParams(location.search).get("exact");
const path = `/v1/videos/${location.pathname.slice("/play/".length).replaceAll("/", "%2F")}${exact ? `?${new URLSearchParams({ exact })}` : ""}`;
const stream = canStream() ? new Stream(video, show) : null;

/** @type {any} The latest VideoView; null until the node has answered. */
let info = null;
let source = ""; // "original", or the manifest that plays
let wantsToPlay = true;
let unusable = ""; // a manifest that could not be loaded

video.addEventListener("play", () => (wantsToPlay = true));
video.addEventListener("pause", () => (wantsToPlay &&= Boolean(video.error)));
for (const name of ["loadedmetadata", "error", "resize"]) video.addEventListener(name, show);
$("quality").addEventListener("change", () => stream?.choose(Number($("quality").value)));

await enter();
for (;;) {
  const answer = await ask();
  if (answer?.state) await follow(answer);
  else if (answer?.status === 401) await checkSession();
  else if ([400, 403, 404, 410, 415].includes(answer?.status)) await end(answer);
  else if (stream?.failed) stream.retry(); // this node is gone, but another one may be back
  await new Promise((resolve) => setTimeout(resolve, ASK_MS));
}

async function ask() {
  try {
    const answer = await (
      await fetch(location.origin + path, { headers: PAGE, signal: AbortSignal.timeout(ASK_TIMEOUT_MS) })
    ).json();
    // A node that has just restarted may not know the video yet.
    return info && answer.status === 404 && Date.now() < info.expires_at ? null : answer;
  } catch {
    return null;
  }
}

/** Choose what to play. A video that plays well is never interrupted. */
async function follow(news) {
  if (news.state !== info?.state) unusable = "";
  info = news;
  if (source === info.hls && video.error) unusable = source;
  const hls = video.canPlayType("application/vnd.apple.mpegurl") && info.hls; // older iPhones know only HLS
  const best = stream ? info.dash : hls;
  const isFree =
    source === "original" ? video.paused || video.readyState < 3 || isUnplayable() : !source || hasRunDry();
  if (isFree && best && (best !== unusable || (source === "original" && isUnplayable()))) await play(best);
  else if (isFree && source !== "original") await play("original");
  show();
}

async function play(next, startS = video.ended ? 0 : video.currentTime) {
  source = next;
  if (info.poster) video.poster = info.poster;
  if (stream && next === info.dash) {
    $("quality").replaceChildren(
      new Option("Auto", "0"),
      ...(info.qualities ?? []).map((q) => new Option(qualityName(q), q.height)),
    );
    await stream.load(next, startS);
    if (stream.failed) {
      unusable = next;
      return play("original", startS);
    }
  } else {
    await stream?.stop();
    video.src = next === "original" ? info.original : next;
    video.currentTime = startS;
  }
  if (wantsToPlay) video.play().catch(() => {}); // most browsers wait for a click
}

/** A browser that does not know the codec of the picture may still play the sound. */
function isUnplayable() {
  return Boolean(video.error) || (video.readyState > 0 && !video.videoWidth);
}

function hasRunDry() {
  return Boolean(video.error) || (stream?.failed && (video.readyState < 3 || stream.player.isBuffering()));
}

async function end({ code, detail }) {
  [info, source] = [null, ""];
  await stream?.stop();
  for (const name of ["src", "poster"]) video.removeAttribute(name);
  video.load();
  video.hidden = $("about").hidden = $("choice").hidden = true;
  $("facts").textContent = $("job").textContent = "";
  say(
    { retracted: "This video was retracted.", "not-found": "There is no such video, or it has expired." }[
      code
    ] ?? sentence(detail),
  );
}

function show() {
  if (!info) return;
  document.title = `${visible(info.name)} · Dayfly`;
  $("name").textContent = visible(info.name);
  const length = info.duration_s && duration(Math.round(info.duration_s) * 1000);
  $("facts").textContent = [length, bytes(info.size), `expires ${clock(info.expires_at, Date.now())}`]
    .filter(Boolean)
    .join(" · ");
  $("original").href = info.original;
  video.hidden = $("about").hidden = false;
  $("choice").hidden = source !== info.dash || !(info.qualities?.length > 1);
  const hint = info.state === "ready" && !unusable ? " Pause to switch." : "";
  $("job").textContent = source === "original" ? jobWords(info) + hint : sentence(info.detail);
  say(sourceWords());
}

function sourceWords() {
  if (source === "original")
    return isUnplayable() ? "This browser cannot show the original." : "This is the original.";
  if (stream?.failed) return "No node sends the video. Trying again …";
  const quality = video.videoWidth
    ? qualityName({ width: video.videoWidth, height: video.videoHeight })
    : "Playing";
  return `${quality} from ${stream?.host ?? location.host}.`;
}

/** Screen readers read the text each time that it is set. */
function say(text) {
  if ($("state").textContent !== text) $("state").textContent = text;
}
