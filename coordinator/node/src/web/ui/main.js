// Selects the page from the URL, refreshes its data and renders it.

/** @import { Caller, ClusterStatus } from "./protocol.js" */

import { ApiError, call, messageOf, token } from "./api.js";
import { byId, h, render } from "./dom.js";
import { dateTime } from "./format.js";
import { GroupPage } from "./group.js";
import { badge, clusterHealth, healthLegend } from "./health.js";
import { groupName } from "./location.js";
import { OverviewPage, nodeList } from "./overview.js";
import { account, signInForm } from "./session.js";
import { updates } from "./updates.js";
import { showTooltip } from "./widgets.js";

const POLL_MS = 2_000;
const PAUSE_MS = 200;

/** A load that takes longer marks the page as outdated. */
const SLOW_MS = 10_000;

/** @type {OverviewPage | GroupPage} */
let page = new OverviewPage();
/** @type {Caller | undefined} */
let caller;
/** @type {ClusterStatus | undefined} */
let status;
let error = "";
let needsSignIn = false;
let updatedAt = 0;
let nextPollAt = 0;
let isLoading = false;
let isRequested = false;

/** Discards the current page and its data. */
function resetPage() {
  stopWatching(page);
  for (const dialog of document.querySelectorAll("dialog")) {
    dialog.close();
    dialog.replaceChildren();
  }

  const group = groupName();
  page = group ? new GroupPage(group) : new OverviewPage();
  document.title = group ? `${group} · Tenure` : "Tenure";
  [error, updatedAt] = ["", 0];
}

function restart() {
  [caller, status] = [undefined, undefined];
  navigate();
}

function navigate() {
  resetPage();
  draw();
  void refresh();
}

/** @param {OverviewPage | GroupPage} watcher */
function stopWatching(watcher) {
  if (watcher instanceof GroupPage) watcher.stop();
}

/** Runs one load at a time. Requests that arrive meanwhile share the next one. */
async function refresh() {
  isRequested = true;
  if (isLoading) return;

  isLoading = true;
  try {
    while (isRequested) {
      isRequested = false;
      await load();
      draw();
      await new Promise((resolve) => setTimeout(resolve, PAUSE_MS));
    }
  } finally {
    isLoading = false;
  }
}

async function load() {
  const [loading, started] = [page, performance.now()];
  const slow = setTimeout(reportSlowLoad, SLOW_MS);
  try {
    // A caller without access to this group is still signed in.
    caller = await call("Monitoring/DescribeCaller", { group: groupName() }).catch(() =>
      call("Monitoring/DescribeCaller"),
    );
    needsSignIn = false;
    status = await call("Cluster/Status").catch(() => call("Cluster/Status", { local: true }));
    await loading.load();
    if (loading === page) [error, updatedAt] = ["", Date.now()];
  } catch (failure) {
    if (loading === page) fail(failure);
  }

  clearTimeout(slow);
  if (loading !== page || document.hidden) stopWatching(loading);

  // A page that is expensive to load is polled less often.
  nextPollAt = performance.now() + Math.min(SLOW_MS, 2 * (performance.now() - started));
}

function reportSlowLoad() {
  error ||= `waiting for ${location.host}`;
  draw();
}

/** @param {unknown} failure */
function fail(failure) {
  if (!(failure instanceof ApiError && failure.code === "UNAUTHENTICATED")) {
    error = messageOf(failure);
    return;
  }

  resetPage();
  [needsSignIn, caller, status] = [true, undefined, undefined];
  error = token.get() ? failure.message : "";
  token.clear();
}

function poll() {
  // Browsers allow few connections per host, so a hidden tab releases its stream.
  if (document.hidden) stopWatching(page);
  else if (!needsSignIn && !isLoading && performance.now() >= nextPollAt) void refresh();
}

function draw() {
  const isOutdated = error !== "" && !needsSignIn;
  document.body.classList.toggle("outdated", isOutdated);
  render(byId("header"), header());
  render(
    byId("error"),
    isOutdated &&
      h(
        "p",
        {},
        h("strong", {}, updatedAt ? `Not updated since ${dateTime(updatedAt)}: ` : "Cannot load this page: "),
        error,
      ),
  );
  render(byId("main"), needsSignIn ? signInForm(error) : content());
}

function header() {
  const home = h("a.brand", { href: "#" }, h("img", { src: "ui/icon.svg", alt: "" }), "Tenure");
  return [
    home,
    status && h("span.muted.optional", {}, `Cluster ${status.cluster}`),
    groupName() && !needsSignIn && h("a", { href: "#" }, "All groups"),
    h("div.tools", {}, status && badge(clusterHealth(status)), caller && account(caller)),
  ];
}

function content() {
  const body = caller && page.render(caller);
  return [
    page instanceof OverviewPage && status && nodeList(status),
    body ?? (!error && h("p.empty", {}, "Loading…")),
    body && healthLegend(),
  ];
}

updates.addEventListener("redraw", draw);
updates.addEventListener("refresh", () => void refresh());
updates.addEventListener("restart", restart);
addEventListener("hashchange", navigate);
addEventListener("pointermove", showTooltip);
addEventListener("scroll", () => (byId("tooltip").hidden = true));
document.addEventListener("visibilitychange", poll);
setInterval(poll, POLL_MS);
navigate();
