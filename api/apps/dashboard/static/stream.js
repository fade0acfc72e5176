// Plays the qualities of a video with Shaka Player. If a node fails, it goes on with the next one in the
// manifest.

/** With Shaka's own values, a node that accepts connections but never answers holds the video for 20 s. */
const RETRY = {
  maxAttempts: 6,
  baseDelay: 100,
  backoffFactor: 2,
  fuzzFactor: 0.5,
  timeout: 60_000,
  stallTimeout: 3000,
  connectionTimeout: 3000,
};
/** How many seconds of video to load ahead. That is enough to wait for two silent nodes without a pause. */
const AHEAD_S = 20;

/** Only play.html loads Shaka, by a script that runs before the modules. */
const { shaka } = /** @type {any} */ (window);

export const canStream = () => "MediaSource" in window && Boolean(shaka?.Player.isBrowserSupported());

export class Stream {
  /** @param {() => void} onChange called when `host` or `failed` has changed */
  constructor(video, onChange) {
    this.video = video;
    this.host = location.host; // the node that has answered last
    this.failed = false;
    this.chosenHeight = 0; // 0 is "Auto"
    this.player = new shaka.Player();
    this.player.configure({
      manifest: { retryParameters: RETRY },
      streaming: { retryParameters: RETRY, bufferingGoal: AHEAD_S },
    });
    this.player.addEventListener("error", ({ detail }) => {
      this.failed ||= detail.severity === shaka.util.Error.Severity.CRITICAL;
      onChange();
    });
    // Chromium keeps the frames that it has decoded, so a paused video would keep its old quality. A seek
    // drops them.
    this.player.addEventListener("segmentappended", ({ contentType, start, end }) => {
      const now = video.currentTime;
      const isStale = this.chosenHeight && this.chosenHeight !== video.videoHeight;
      if (isStale && contentType === "video" && start <= now && now <= end) video.currentTime = now;
    });
    const network = this.player.getNetworkingEngine();
    const isLast = (uri) => new URL(uri).host === this.host;
    // Shaka begins each request with the first node. If that one is silent, each would lose 3 s.
    network.registerRequestFilter((_type, request) => {
      if (!request.attempt)
        request.uris = [...request.uris].sort((a, b) => Number(isLast(b)) - Number(isLast(a)));
    });
    network.registerResponseFilter((_type, { uri }) => {
      this.host = new URL(uri).host;
      onChange();
    });
  }

  async load(path, startS) {
    this.failed = false;
    this.choose(0);
    try {
      await this.player.attach(this.video);
      await this.player.load(location.origin + path, startS);
    } catch {
      this.failed = true;
    }
  }

  /** Play the quality with this height. With 0, choose one that fits the connection. */
  choose(height) {
    const track = this.player.getVariantTracks().find((each) => each.height === height);
    this.chosenHeight = track ? height : 0;
    this.player.configure({ abr: { enabled: !track } });
    if (track) this.player.selectVariantTrack(track, true);
  }

  /** Ask the nodes again after all of them have failed. What is loaded stays. */
  retry() {
    this.failed = !this.player.retryStreaming();
  }

  stop = () => this.player.detach();
}
