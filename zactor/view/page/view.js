// The view is all that a user has chosen. The address holds it, so a link, a reload and the Back button bring it back.

import { $, clamp, speak } from "./text.js";

const NOTHING = { from: "", to: "", at: "", m: "", of: "", line: "", card: "", tab: "", map: "", fade: "", theme: "" };
export const NO_FILTER = { q: "", node: "", type: "", level: "", entity: "" };
export const NO_CHOICE = { m: "", of: "", line: "", card: "", at: "" };
const NO_REQUEST = { pane: "", request: "", sort: "" };
const SPAN_MIN = 1000,
  SPAN_MAX = 3600e9;
const REST_MS = 150;

export const view = {};

/** All that is derived from the view: the run, what the filters leave of it, the selected row, and `ps` of a live run. */
export const page = { run: null, shown: null, row: -1, family: [], now: null, isHeld: false, changed() {}, moved() {} };

export function readAddress() {
  const given = new URLSearchParams(location.hash.slice(1));
  for (const key in { ...NOTHING, ...NO_FILTER, ...NO_REQUEST }) view[key] = given.get(key) ?? "";
}

/** Changes the view. With `isStep`, the Back button undoes it. */
export function change(values, isStep = true) {
  Object.assign(view, values);
  const address = `#${new URLSearchParams(Object.entries(view).filter(([, value]) => value !== ""))}`;
  if (address !== (location.hash || "#")) history[isStep ? "pushState" : "replaceState"](null, "", address);
  page.changed();
}

export function wholeSpan() {
  const { first, last } = page.run,
    margin = Math.max((last - first) / 40, SPAN_MIN);
  return [first - margin, last + margin];
}

/** Returns the first and the last moment that the timeline shows. */
export function span() {
  const from = +view.from,
    to = +view.to;
  return to - from >= SPAN_MIN / 2 && Math.max(-from, to) < 1e17 ? [from, to] : wholeSpan();
}

/** Returns the moment that the map shows: the chosen one, or else the last in view, up to a violation. */
export const moment = () =>
  view.at !== "" && isFinite(view.at) ? +view.at : Math.min(span()[1], page.run.wrong ?? page.run.last);

export const isFiltered = () => Object.keys(NO_FILTER).some(name => view[name]);

export const isFollowing = () => view.at === "" && view.to === "";

function bounded(from, to) {
  const [first, last] = wholeSpan(),
    length = clamp(to - from, SPAN_MIN, Math.max(SPAN_MAX, 2 * (last - first)));
  const start = Math.round(clamp((from + to) / 2, first, last) - length / 2);
  return { from: start, to: start + Math.round(length) };
}

let resting;

/** Moves the timeline at once. The lists, the map and the address follow when it rests. */
export function move(from, to) {
  Object.assign(view, bounded(from, to));
  page.moved();
  const rest = () => (page.isHeld ? (resting = setTimeout(rest, REST_MS)) : change({}, false));
  clearTimeout(resting);
  resting = setTimeout(rest, REST_MS);
}

export function zoom(factor, around) {
  const [from, to] = span();
  around ??= view.at !== "" && moment() > from && moment() < to ? moment() : (from + to) / 2;
  factor = Math.max(factor, SPAN_MIN / (to - from));
  move(around - (around - from) * factor, around + (to - around) * factor);
}

/** Returns a view of some time, with a margin. */
export function around(from, to) {
  const margin = Math.max((to - from) / 4, 5 * SPAN_MIN);
  return bounded(from - margin, to + 2 * margin);
}

/** Selects a message. The timeline goes to it unless it `stays`, or shows it well already. */
export function chooseMessage(row, stays = false) {
  if (!(row >= 0)) return;
  const { run } = page,
    [from, to] = span();
  const end = each => run.sent[each] + (run.settled[each] || run.handled[each] || run.came[each] || 0);
  const reach = Math.max(20 * (end(row) - run.sent[row]), 5e6);
  const family = [...run.causesOf(row, 2), row, ...run.effectsOf(row).slice(0, 20)];
  const near = family.filter(each => Math.abs(run.sent[each] - run.sent[row]) <= reach);
  const first = Math.min(...near.map(each => run.sent[each])),
    last = Math.max(...near.map(end));
  const isClear = run.sent[row] >= from && end(row) <= to && last - first > (to - from) / 12;
  const place = stays || isClear ? {} : around(first, last);
  const at = Math.ceil(run.sent[row] + (run.handled[row] || 0) * (1 + 1e-7)); // not before its turn, though it is rounded
  choose({ m: run.idOf(row), of: run.targetOf(row), at, ...place });
  speak(
    `${run.typeOf(row)} from ${run.senderOf(row)} to ${view.of} at ${run.clock(run.sent[row])}. ${run.endingOf(row)}`,
  );
}

/** Returns a view of a request's time, in which the map shows its end. */
export const during = (start, length) => ({ ...around(start, start + length), at: Math.ceil(start + length) });

/** Opens the waterfall of a message. The map, the lists and the timeline go to its time. */
export function chooseRequest(request, start, length) {
  change({ ...during(start, length), pane: "requests", request });
  $("request-sheet").focus();
}

/** Returns a view that has a moment in it. */
export function including(at) {
  const [from, to] = span();
  return at >= from && at <= to ? { at } : { at, ...bounded(at - (to - from) / 2, at + (to - from) / 2) };
}

export const chooseLine = line => choose({ line: line.key, ...including(line.at) });
export const chooseNode = node => choose({ card: node.name, at: view.at });

function choose(values) {
  change({ ...NO_CHOICE, ...values, tab: "details" });
  const { top } = $("side").getBoundingClientRect(); // on a phone the details are below the timeline
  if (top > innerHeight * 0.7 || top < 0) scrollBy(0, top - innerHeight * 0.45);
}
