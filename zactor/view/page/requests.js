// The list of requests, with a plot of their durations over time. It shares its place with the timeline.

import { matcher } from "./filter.js";
import { nothingFits } from "./rows.js";
import { $, bisect, clamp, counted, duration, fill, h, number, own } from "./text.js";
import { NO_CHOICE, change, chooseRequest, during, isFollowing, page, view } from "./view.js";
import { showPath, waterfall } from "./waterfall.js";

const PAGE = 50;
const COLUMNS = { time: "Time", name: "Request", node: "Node", duration: "Duration", outcome: "Outcome" };
const OUTCOMES = ["ok", "cancelled", "unknown", "refused", "hid a failure", "unanswered", "failed"];
const badness = request => OUTCOMES.indexOf(request.outcome);
const tone = request => ({ ok: "", cancelled: "", unknown: "unknown", failed: "error" })[request.outcome] ?? "warning";
const sheet = $("request-sheet");

let last = [],
  subject = "",
  listed = PAGE,
  listTop = 0;

/** Returns the pane for an address that names none. A link to a message or a time means the timeline. */
function firstPane(run) {
  const isElsewhere = run.because || view.m || view.line || view.to || view.at || view.entity;
  return view.request || (run.hasRequests && !isElsewhere) ? "requests" : "timeline";
}

export async function showRequests() {
  const { run, shown } = page;
  view.pane ||= firstPane(run);
  const isShown = view.pane === "requests";
  $("request-panel").hidden = !isShown;
  $("time-panel").hidden = isShown;
  $("to-list").hidden = !view.request;
  $("refresh-requests").hidden = !run.isLive;
  const key = [isShown, shown, view.request, view.sort, view.request && page.row, listed];
  if (key.every((each, index) => each === last[index])) return;
  last = key;
  if (!isShown || view.request !== subject) showPath([]);
  if (!isShown) return;

  const before = subject;
  subject = view.request;
  if (!before) listTop = sheet.scrollTop;
  if (subject !== before) fill(sheet, h("p.soft", {}, "Reading the recordings…"));
  sheet.ariaBusy = true;
  const found = await (subject ? run.waterfallOf(subject) : run.requests());
  if (last !== key) return;
  if (subject) {
    fill($("request-count"), own(subject), !found.problem && ` at ${run.clock(found.time, 3)}`);
    fill(sheet, waterfall(found));
    showPath(found.path ?? []);
    if (subject !== before && !found.problem && isFollowing()) change(during(found.time, found.duration), false);
  } else {
    showList(found);
    sheet.scrollTop = listTop;
    if (before) [...sheet.querySelectorAll("a")].find(link => link.dataset.key === before)?.focus();
  }
  sheet.ariaBusy = false;
}

function showList({ requests, count, problem }) {
  const chosen = requests.filter(filter());
  const isCut = requests.length < count;
  fill(
    $("request-count"),
    chosen.length < count && `${number(chosen.length)} of `,
    counted(count, "request"),
    isCut && " · of the earlier ones, only the failed and slowest; see all with --until",
    page.run.gaps.length > 0 && " · others may be missing: see Problems",
  );
  if (!chosen.length) {
    const none = h("p.soft", {}, own(problem || "The recordings have no request from outside."));
    fill(sheet, count ? nothingFits("request") : none);
    return;
  }
  const onclick = () => {
    listed += PAGE;
    showRequests();
  };
  const more = chosen.length > listed && h("p", {}, h("button", { onclick, "data-key": "more" }, "Show more"));
  const longest = chosen.reduce((most, each) => Math.max(most, each.duration), 1);
  fill(sheet, problem && h("p.soft", {}, problem), plot(chosen, longest), table(chosen, longest), more);
}

/** A request fits if the search has found its message or names its outcome, and if it has passed the chosen node. */
function filter() {
  const { rows, found } = page.shown,
    fits = matcher(view.q),
    has = (all, row) => all[bisect(all.length, index => all[index], row)] === row;
  return ({ id, row, name, node, passed, outcome }) => {
    if (has(rows, row)) return true;
    const hasPassed = !view.node || passed.some(each => [each, each.split("/")[0]].includes(view.node));
    const isFound = has(found, row) || view.q === id || fits(`${name} ${node}`, { outcome });
    return hasPassed && ["", node].includes(view.entity) && ["", name].includes(view.type) && isFound;
  };
}

function table(requests, longest) {
  const sort = Object.hasOwn(COLUMNS, view.sort.replace("-", "")) ? view.sort : "-time";
  const column = sort.replace("-", ""),
    sign = sort === column ? 1 : -1;
  const valueOf = column === "outcome" ? badness : request => request[column];
  const sorted = requests.toSorted((one, other) => {
    if (valueOf(one) === valueOf(other)) return other.duration - one.duration;
    return valueOf(one) > valueOf(other) ? sign : -sign;
  });
  const heads = Object.entries(COLUMNS).map(([name, title]) => {
    const ascends = name === column ? sign < 0 : ["name", "node"].includes(name);
    const onclick = () => change({ sort: ascends ? name : `-${name}` }, false);
    const about = name === column ? { "aria-sort": sign > 0 ? "ascending" : "descending" } : {};
    return h(`th.${name}`, about, h("button", { onclick, "data-key": name }, title));
  });
  const rows = sorted.slice(0, listed).map(request => tableRow(request, longest));
  return h("table", { id: "request-list" }, h("thead", {}, h("tr", {}, heads)), h("tbody", {}, rows));
}

const open = request => chooseRequest(request.id, request.time, request.duration);

function tableRow(request, longest) {
  const content = h("code.soft", {});
  const pair = ([key, value]) => [" ", own(`${key}=${value.slice(0, 120)}`)];
  if (request.row >= 0) page.run.contentOf(request.row).then(([all]) => fill(content, Object.entries(all).map(pair)));
  const onclick = event => {
    if (event.ctrlKey || event.metaKey || event.shiftKey) return; // the browser opens the link elsewhere
    event.preventDefault();
    open(request);
  };
  const link = h("a.stop", { href: `#request=${request.id}`, "data-key": request.id }, own(request.name));
  const bar = h("i", { style: `width:${(55 * request.duration) / longest}%` });
  return h(
    `tr.${tone(request)}`,
    { onclick },
    h("td.time.soft", {}, page.run.clock(request.time, 3)),
    h("td", {}, link, content),
    h("td.node", {}, own(request.node)),
    h("td.duration", {}, h("span", {}, request.took), bar),
    h("td", {}, h("span.chip", {}, request.outcome)),
  );
}

/**
 * Returns the plot. Its scale is logarithmic, so that one timeout does not flatten all other requests. Of the dots that
 * would cover each other, it has the one with the worst outcome.
 */
function plot(requests, longest) {
  const from = requests[0].time,
    to = requests.at(-1).time,
    dots = new Map();
  const shortest = requests.reduce((least, each) => Math.min(least, each.duration || least), longest / 10);
  for (const request of requests) {
    const x = to > from ? (100 * (request.time - from)) / (to - from) : 50,
      y = Math.max(0, (100 * Math.log(request.duration / shortest)) / Math.log(longest / shortest));
    const cell = [Math.round(2 * x), Math.round(y / 8)].join();
    if (!dots.has(cell) || badness(request) > badness(dots.get(cell).request)) dots.set(cell, { request, x, y });
  }
  const dot = ({ request, x, y }) =>
    h(`i.${tone(request)}`, {
      style: `left:${x}%;bottom:${y}%`,
      title: `${request.name}: ${request.took}, ${request.outcome}`,
      onclick: () => open(request),
    });
  const axis = (name, ...labels) => h(`div.${name}`, {}, ...labels.map(label => h("span", {}, label)));
  return h(
    "div",
    { id: "request-plot", role: "img", "aria-label": `Durations over time, up to ${duration(longest)}` },
    axis("durations", ...[longest, Math.sqrt(shortest * longest), shortest].map(duration)),
    h("div.dots", {}, [...dots.values()].map(dot)),
    axis("times", page.run.clock(from, 3), page.run.clock(to, 3)),
  );
}

export const showAllRequests = () => change({ ...NO_CHOICE, request: "", from: "", to: "", tab: "" });

export function showPane(pane) {
  change({ pane });
  $(pane === "requests" ? "request-sheet" : "stage").focus();
}

export function attendRequests() {
  $("to-requests").onclick = () => showPane("requests");
  $("to-timeline").onclick = () => showPane("timeline");
  $("to-list").onclick = showAllRequests;
  sheet.onkeydown = event => {
    const by = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (!by) return;
    event.preventDefault();
    const stops = [...sheet.querySelectorAll(".stop")],
      current = event.target.closest("tr")?.querySelector(".stop") ?? event.target;
    stops[clamp(stops.indexOf(current) + by, 0, stops.length - 1)]?.focus();
  };
}
