// Reads the run, shows it whenever the view changes, and follows a run that goes on.

import { filtered } from "./filter.js";
import { showMap } from "./map.js";
import { readColours } from "./paint.js";
import { attendRequests, showAllRequests, showPane, showRequests } from "./requests.js";
import { Ended, Outdated, ask, readRun } from "./run.js";
import { attendSide, showSide } from "./side.js";
import { $, counted, duration, fill, h, isShortcut, number, own, safe, speak } from "./text.js";
import { attendTimeline, repaint, showTimeline } from "./timeline.js";
import { NO_CHOICE, NO_FILTER, around, change, isFiltered, isFollowing, page, readAddress, view } from "./view.js";

const LOOK_MS = 2000;
const SHARE = 1 / 200; // of the time, at most, goes into reading the recordings of a busy topology
const BUSY = 0.05; // cores that the handlers of a topology use when it counts as busy
const FILTERS = Object.keys(NO_FILTER);
const dark = matchMedia("(prefers-color-scheme: dark)");

let newest,
  reading,
  search,
  read = { at: 0, took: 0 },
  applied = "";

const sleep = ms => new Promise(resolve => setTimeout(resolve, ms));

/** Waits until no button or finger is down: a click is lost if its element is replaced meanwhile. */
async function released() {
  while (page.isHeld) await sleep(50);
}

function readAgain() {
  reading ??= (async () => {
    const began = performance.now();
    const run = await readRun(),
      took = performance.now() - began;
    await released();
    const shownAt = performance.now();
    newest = run;
    await show();
    read = { at: performance.now(), took: took + performance.now() - shownAt };
  })().finally(() => (reading = null));
  return reading;
}

async function show() {
  showTheme();
  const run = newest,
    key = JSON.stringify([run.reading, ...FILTERS.map(name => view[name])]);
  if (key !== applied) {
    const mine = (search = {});
    applied = key;
    document.body.ariaBusy = true;
    const shown = await filtered(run, view, share => {
      if (mine === search) fill($("counts"), `searching: ${Math.floor(share * 100)} %`);
      return mine === search;
    });
    if (mine !== search) return;
    if (page.run === run)
      speak(`${counted(shown.rows.length, "message")} and ${counted(shown.lines.length, "log line")} fit`);
    Object.assign(page, { run, shown });
    if (run.wrong !== null && !location.hash) Object.assign(view, failure());
    showHeader(run, shown);
    document.body.ariaBusy = false;
  }
  if (!page.run) return;
  const row = (page.row = page.run.find(view.m, view.of));
  page.family = row < 0 ? [] : [...page.run.causesOf(row, 10), ...page.run.effectsOf(row).slice(0, 30), row];
  showRequests();
  showMap();
  showTimeline();
  showSide();
}

/** Returns a view of the last messages before a simulation has failed. */
function failure() {
  const at = page.run.wrong ?? page.run.last,
    before = page.shown.rows[Math.max(0, page.shown.before(at) - 16)];
  return { ...around(Math.min(at, page.run.sent[before] ?? at), at), at };
}

function showTheme() {
  document.documentElement.dataset.theme = view.theme || (dark.matches ? "dark" : "light");
  $("to-runs").href = view.theme ? `runs#${new URLSearchParams({ theme: view.theme })}` : "runs";
  readColours();
}

function showHeader(run, shown) {
  document.title = safe(`${run.name} · ${run.run} · zactor`);
  fill($("name"), own(run.name));
  fill($("mode"), run.isLive ? "live" : run.seed === null ? run.run : `simulated, seed ${run.seed}`);
  $("mode").classList.toggle("good", run.isLive);
  $("refresh").hidden = !run.isLive;
  $("entity").hidden = !view.entity;
  $("clear").hidden = !isFiltered();
  const nodes = run.nodes.filter(node => node.kind).length,
    some = shown.rows.length < run.count && `${number(shown.rows.length)} of `;
  fill(
    $("counts"),
    some,
    `${counted(run.count, "message")} · ${counted(nodes, "node")} · ${duration(run.last - run.first)}`,
    run.gaps.length > 0 && " · incomplete: see Problems",
  );
  $("verdict").hidden = !run.because;
  fill($("verdict"), h("b", {}, `${run.verdict}: `), own(run.because.split("\n")[0]), h("u", {}, "Go there"));
  offer(
    "node",
    "All nodes",
    run.nodes.flatMap(node => [node.group, node.name]),
  );
  offer("type", "All types", run.types);
  for (const name of FILTERS) {
    if (name !== "q" || !typing) $(name).value = view[name];
    $(name).classList.toggle("set", view[name] !== "");
  }
}

function offer(name, all, values) {
  const options = [...new Set(["", ...values, view[name]])];
  if (options.join() === [...$(name).options].map(each => each.value).join()) return; // it may be open
  fill(
    $(name),
    options.map(value => new Option(safe(value || all), value)),
  );
}

/** Asks the processes how they are. Recordings are read less often, and not while the user looks at the past. */
async function follow() {
  let isStale = false;
  while (newest.isLive) {
    if (!document.hidden && !page.isHeld) {
      const rows = await (await ask("now")).json(),
        signs = all => [...all].map(row => [row.state, row.restarts]).join();
      isStale ||= page.now && signs(page.now.values()) !== signs(rows ?? []);
      page.now = rows && new Map(rows.map(row => [row.node, row]));
      const isBusy = rows?.reduce((sum, row) => sum + row.busy, 0) > BUSY,
        age = performance.now() - read.at;
      const isDue = age > (read.took + newest.listingMs) / (isBusy && !isStale ? SHARE : 10 * SHARE);
      if (!rows || (isDue && isFollowing() && !$("sheet").scrollTop && !$("request-sheet").scrollTop)) {
        await readAgain();
        isStale = false;
      } else if (!page.isHeld) {
        showMap();
        showSide();
      }
      const seconds = Math.floor((performance.now() - read.at) / 1e4) * 10;
      for (const id of ["refresh", "refresh-requests"])
        fill($(id), seconds ? `Read now (${duration(seconds * 1e9)} old)` : "Read now");
    }
    await sleep(LOOK_MS);
  }
  page.now = null;
  await show();
}

let typing = 0;

function attend() {
  Object.assign(page, { changed: show, moved: repaint });
  const listing = () => (view.tab === "log" ? "log" : "messages");
  $("q").oninput = () => {
    clearTimeout(typing);
    typing = setTimeout(() => {
      typing = 0;
      change({ q: $("q").value, tab: listing(), request: "", from: "", to: "" }, !view.q);
    }, 200);
  };
  $("node").onchange = () => change({ node: $("node").value, tab: listing() });
  $("type").onchange = () => change({ type: $("type").value, tab: "messages" });
  $("level").onchange = () => change({ level: $("level").value, tab: "log" });
  $("clear").onclick = () => change(NO_FILTER);
  $("theme").onclick = () =>
    change({ theme: document.documentElement.dataset.theme === "dark" ? "light" : "dark" }, false);
  $("fold").onclick = () => change({ map: view.map ? "" : "off" }, false);
  $("help").onclick = () => $("keys").showModal();
  $("refresh").onclick = $("refresh-requests").onclick = () => Promise.resolve(reading).then(readAgain);
  $("verdict").onclick = () => change({ ...NO_CHOICE, ...failure(), tab: "log", pane: "timeline" });
  const keys = {
    "/": () => $("q").focus(),
    t: () => showPane("timeline"),
    r: () => showPane("requests"),
    "?": $("help").onclick,
    Escape: () => {
      if (view.pane === "requests" && view.tab !== "details") showAllRequests();
      else change({ ...NO_CHOICE, tab: "" });
    },
  };
  addEventListener("keydown", event => {
    if (!keys[event.key] || event.target.closest("input, select, dialog") || isShortcut(event)) return;
    event.preventDefault();
    keys[event.key]();
  });
  addEventListener("popstate", () => {
    readAddress();
    show();
  });
  for (const name of ["pointerdown", "pointermove", "pointerup", "pointercancel"]) {
    addEventListener(name, event => (page.isHeld = event.buttons === 1 && !event.target.closest?.("select")), true);
  }
  addEventListener("resize", showMap);
  dark.onchange = show;
  attendTimeline();
  attendSide();
  attendRequests();
}

addEventListener("unhandledrejection", event => {
  if (event.reason instanceof Outdated) {
    event.preventDefault();
    readAgain();
    return;
  }
  $("trouble").hidden = false;
  fill($("trouble"), event.reason.message);
  if (event.reason instanceof Ended && page.run?.isLive) {
    event.preventDefault();
    page.run.isLive = false; // nothing tells the page any longer how the run goes on
    page.now = null;
    showHeader(page.run, page.shown);
    showMap();
    $("refresh-requests").hidden = true;
  }
});

readAddress();
showTheme();
readAgain().then(attend).then(follow);
