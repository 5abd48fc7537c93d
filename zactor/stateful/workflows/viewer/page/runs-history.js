// One run: where it stands, its history as a timeline, its feed, and commands. `run_details.py` has the data.

import { chip, choices, dated, lasting, link } from "./runs-parts.js";
import { $, clamp, command, counted, fill, h, number, own } from "./text.js";

const FIRST_SHOWN = 10;
const LAST_SHOWN = 40;
const ATTEMPTS_SHOWN = 20;
const LETTERS_SHOWN = 300;
const TONES = { done: "good", failed: "error", waiting: "busy", open: "" };

// What the user has unfolded stays so while the page follows the run.
let kept = {};

export function showHistory(run, node, workflows) {
  const identity = `${run.row.key} ${run.row.started_ns}`;
  if (kept.identity !== identity) kept = { identity, workflows, isWhole: false, unfolded: new Map() };
  const showWhole = () => {
    kept.isWhole = true;
    showHistory(run, node, workflows);
  };
  const left = [
    panel("History", run.history.length && timeline(run, showWhole)),
    panel("Arrived, and kept for the retry", run.arrivals.length && items(run.arrivals)),
    panel("Signals that wait", run.signals.length && items(run.signals)),
    panel("Feed", run.feed.length && [leftOut(run.items_left_out, "earlier item"), items(run.feed)]),
  ];
  const right = [panel("Code", run.source && code(run.source)), panel("Commands", commands(run.commands))];
  fill($("run"), summary(run, node), h("div", {}, left), h("div", {}, right));
}

const panel = (title, content) =>
  content && h("section", { "aria-label": title }, h("article", {}, h("h3", {}, title), content));

const leftOut = (count, noun) => count > 0 && h("p.soft", {}, `Not shown: ${counted(count, noun)}.`);

const isOpen = row => ["running", "parked"].includes(row.status);

function facts(values) {
  const given = Object.entries(values).filter(([, value]) => value);
  return h("dl", {}, given.map(([name, value]) => [h("dt", {}, name), h("dd", {}, own(value))]));
}

/** Returns a value. A long one is folded, so that it does not push the history off the screen. */
function value(text) {
  if (!text || text.length <= LETTERS_SHOWN || kept.unfolded.has(text)) return text && h("code", {}, text);
  const onclick = () => {
    kept.unfolded.set(text, true);
    folded.replaceWith(value(text));
  };
  const folded = h("code", {}, `${text.slice(0, LETTERS_SHOWN)}…`, h("button", { onclick }, "Unfold"));
  return folded;
}

/** Returns the target of a command, as a link if it is another run: a run may hang because its child does. */
function target(address) {
  const [node, ...key] = address.split(":");
  const changes = { node, key: key.join(":"), status: "", place: "", waits_for: "", q: "", page: "" };
  return kept.workflows.includes(node) ? link(changes, false, address) : address;
}

function moment(at, now) {
  return at && `${dated(at)} (${at > now ? `in ${lasting(at - now)}` : `${lasting(now - at)} ago`})`;
}

function summary({ row, history, result, read_ns }, node) {
  const waiting = history.find(entry => entry.state === "waiting");
  const failed = waiting?.attempts.at(-1);
  const due_ns = row.next_attempt_ns || (failed && failed.at_ns + failed.pause_ns);
  const trace = new URLSearchParams({ entity: row.key, tab: "messages", theme: choices().theme ?? "" });
  const head = h(
    "div.head",
    {},
    link({ key: "" }, false, "← ", own(node)),
    h("h2", {}, own(row.key)),
    chip(row.status),
    row.is_cancelled && row.status === "parked" && chip("cancelled"),
    row.attempts && h("span.chip.error", {}, counted(row.attempts, "failed attempt")),
    h("a", { href: `./#${trace}`, "data-key": "trace" }, "Trace: its messages and log →"),
  );
  const stands = facts({
    "Waits for": row.waits_for && h("b", {}, row.waits_for, waiting?.target && [" → ", target(waiting.target)]),
    Line: row.place && h("b", { id: "line" }, row.place),
    [isOpen(row) ? "Since" : "Ended"]: moment(row.since_ns, read_ns),
    Until: moment(waiting?.due_ns, read_ns),
    [`Attempt ${row.attempt || waiting?.attempts.length + 1}`]: due_ns && `due ${moment(due_ns, read_ns)}`,
    Started: moment(row.started_ns, read_ns),
    "First message": value(history[0]?.value),
    Result: value(result),
  });
  const error = row.error && h("p.banner", {}, own(row.error));
  return h("section", { id: "summary", "aria-label": "Status" }, h("article", {}, head, error, stands));
}

function timeline({ row, history, read_ns }, showWhole) {
  const first = history[0].at_ns;
  const last = Math.max(isOpen(row) ? read_ns : row.since_ns, first);
  const share = at => clamp((100 * (at - first)) / (last - first || 1), 0, 100);
  const unusual = history.filter(entry => entry.state !== "done" || entry.attempts.length).slice(0, LAST_SHOWN);
  const shown = new Set([...history.slice(0, FIRST_SHOWN), ...unusual, ...history.slice(-LAST_SHOWN)]);
  const rows = [];
  let hidden = 0;
  for (const [index, entry] of history.entries()) {
    if (kept.isWhole || shown.has(entry) || entry.state === "waiting") {
      if (hidden) rows.push(h("button", { onclick: showWhole }, `${number(hidden)} more: show all`));
      rows.push(entryRow(entry, index, last, share));
      hidden = 0;
    } else hidden++;
  }
  const end = `${isOpen(row) ? "now" : "end"}, after ${lasting(last - first)}`;
  const axis = h("div.axis.soft", {}, h("div", {}, h("span", {}, "start"), h("span", {}, end)));
  return h("div", { id: "history" }, axis, rows);
}

function entryRow(entry, index, last, share) {
  const { state, attempts, at_ns } = entry;
  const end = entry.ended_ns || last;
  const recent = attempts.slice(-ATTEMPTS_SHOWN);
  const earlier = attempts.length - recent.length;
  const track = h(
    "span.track",
    { "aria-hidden": true },
    h("i", { style: `left: ${share(at_ns)}%; width: ${share(end) - share(at_ns)}%` }),
    recent.map(each => h("u", { style: `left: ${share(each.at_ns)}%` })),
  );
  const name = h(
    "span.one",
    {},
    h("b", {}, own(entry.did)),
    entry.target && own(` → ${entry.target}`),
    state !== "done" && h("span.chip", {}, state === "open" ? "no result taken" : state),
    attempts.length && h("span.chip.error", {}, `${number(attempts.length)} failed`),
  );
  const took = h("span.soft", {}, end > at_ns && lasting(end - at_ns));
  const failures = recent.map((each, at) => [`Attempt ${earlier + at + 1}`, [`${dated(each.at_ns)}  `, value(each.error)]]);
  const outcome = state === "failed" ? "Error" : index ? "Result" : "Message";
  const about = facts({
    Function: value(entry.function),
    To: target(entry.target),
    Began: dated(at_ns),
    Until: dated(entry.due_ns),
    "Not shown": earlier && counted(earlier, "earlier attempt"),
    ...Object.fromEntries(failures),
    Ended: entry.ended_ns > at_ns && dated(entry.ended_ns),
    [outcome]: value(entry.value),
  });
  const onclick = () => void kept.unfolded.set(index, !row.open);
  const head = h("summary", { onclick, "data-key": index }, name, h("span.soft.one", {}, own(entry.place)), track, took);
  const row = h(`details.${state}.${TONES[state]}`, {}, head, about);
  row.open = kept.unfolded.get(index) ?? state === "waiting";
  return row;
}

function items(all) {
  const pair = item => [
    h("dt", item.offset ? { title: `offset ${item.offset}` } : {}, own(item.name)),
    h("dd", {}, h(item.is_taken_back ? "del" : "span", {}, own(item.value))),
  ];
  return h("dl.fields", {}, all.map(pair));
}

function code({ file, line, first, text }) {
  const depth = Math.min(...text.filter(each => each.trim()).map(each => each.search(/\S/)));
  const lines = text.map((each, index) =>
    h(first + index === line ? "mark" : "span", { "data-line": first + index }, each.slice(depth) || " "),
  );
  const moved = "The file has changed since the run came to this line, so the line may have moved.";
  return [h("code.soft", {}, own(`${file}:${line}`)), lines.length ? h("pre.source", {}, lines) : h("p.soft", {}, moved)];
}

function commands(all) {
  return Object.entries(all).map(([title, text]) =>
    h("div.command", { role: "group", "aria-label": title }, h("b", {}, title), command(text)),
  );
}
