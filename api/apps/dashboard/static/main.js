// The page. One WebSocket brings new records, a request every two seconds brings the state, and the panels
// show both.

import { showAccess, showPanels } from "./access.js";
import { navigate } from "./address.js";
import { Alerts } from "./alerts.js";
import { Arrivals } from "./arrivals.js";
import { Cluster } from "./cluster.js";
import { Connection } from "./connection.js";
import { $ } from "./dom.js";
import { start as startElsewhere } from "./elsewhere.js";
import { Feed } from "./feed.js";
import { offerFilter } from "./filter.js";
import { start as startHistory } from "./history.js";
import { arrangePanels } from "./layout.js";
import { Line } from "./line.js";
import { start as startOverview } from "./overview.js";
import { offerPhone } from "./phone.js";
import { PostForm } from "./post.js";
import { Propagation } from "./propagation.js";
import { start as startRecord } from "./record.js";
import { reviewRetraction } from "./retract.js";
import { checkSession, enter, onSession, readsEverything, session } from "./session.js";
import { Status } from "./status.js";
import { Steps } from "./steps.js";
import { Topics } from "./topics.js";
import { acceptFiles } from "./upload.js";
import { start as startValues } from "./values.js";
import { Videos } from "./videos.js";
import { offerViews } from "./views.js";

navigate({}); // This drops what is no part of a view, such as a token, so that no link inherits it.
await enter();
onSession(showPanels);
offerViews();
arrangePanels();
if (session.kind === "account") await new Promise(() => {}); // it may use nothing below
const mayRead = session.read.length > 0;

const cluster = new Cluster();
const propagation = new Propagation();
const steps = new Steps();
let readyId = null; // a node has a new id after each start
const status = new Status((nodes, others) => {
  if (status.node.ready && status.node.id !== readyId) {
    readyId = status.node.id;
    // The WebSocket leaves out the older records that a starting node copies from its peers.
    if (mayRead && status.connected) {
      feed.subscribed(true);
      topics.changed();
    }
  }
  showAccess(status.node.access);
  if (readsEverything()) {
    cluster.show(nodes);
    cluster.others(others);
    post.review(nodes);
    reviewRetraction(nodes);
    steps.show(status.node, nodes);
  }
  line.named(nodes[0].name);
  if (mayRead) videos.refresh();
});
status.follows = mayRead;
const videos = new Videos(status);
const alerts = new Alerts();
const arrivals = new Arrivals(status, (records) => alerts.add(records));
const line = new Line((title) => alerts.named(title));
// A page that may not read gets no status, and can only say whether it is connected.
if (!mayRead) status.onConnection = (state, words) => line.show(state === "up" ? "member" : state, words);
else status.onConnection = (state, words) => line.replicated(state, words, status.nodes);
offerFilter();
const feed = new Feed(status);
const topics = new Topics(feed, (totals) => {
  status.counted(totals);
  steps.counted(totals.records);
});
const post = new PostForm(
  () => status.node?.access?.writing === "protected",
  () => cluster.posting(),
  (receipt) => {
    propagation.add(receipt);
    cluster.confirmed(receipt);
  },
);
acceptFiles();
offerPhone($("connect-phone"));

await status.refresh();
if (mayRead)
  for (const start of [startOverview, startValues, startHistory, startRecord, startElsewhere]) start(status);
post.preview();
const listener = {
  up: () => status.connection(true),
  down: (refused) => {
    arrivals.down();
    status.connection(false, refused);
    checkSession();
  },
  subscribed: (again) => {
    arrivals.subscribed(again);
    feed.subscribed(again);
    topics.changed();
  },
  records: (records) => {
    for (const { source, time_stamp } of records) if (source === "here") status.notBefore(time_stamp);
    arrivals.add(records);
    feed.add(records);
    status.recordArrived();
    document.dispatchEvent(new CustomEvent("dayfly-records", { detail: records }));
    topics.changed();
    for (const { source } of records) if (source) cluster.delivered(source);
  },
  notice: (event) => {
    if (["expired", "retracted", "superseded"].includes(event.event)) topics.changed();
    if (event.event === "expired") feed.remove(event.digest);
    else if (event.event === "retracted") {
      feed.retracted(event);
      document.dispatchEvent(new Event("dayfly-retracted"));
    } else if (event.event === "superseded") feed.remove(event.loser);
    else if (event.event === "peer") status.refresh();
  },
};
if (mayRead) new Connection(listener);
