// The details of the selected message, log line or node.

import { toneOf } from "./filter.js";
import { item, lineRow, list, messageRow, way } from "./rows.js";
import { ASK, FAR, NO_CAUSE, TIMER } from "./run.js";
import { errorIn, states } from "./states.js";
import { brief, command, duration, fill, h, number, own, quoted } from "./text.js";
import { change, chooseRequest, including, page, view } from "./view.js";

const CAUSES_SHOWN = 3;

const soft = text => h("p.soft", {}, text);
const part = (title, ...content) => content.some(Boolean) && [h("h3", {}, title), content];
const pairs = entries => entries.map(([key, value]) => [h("dt", {}, own(key)), h("dd", {}, own(value))]);
const facts = about => h("dl", {}, pairs(Object.entries(about).filter(([, value]) => value)));

export function details() {
  const line = view.line && page.run.lines.find(each => each.key === view.line);
  const state = view.card && states().find(each => each.node.name === view.card);
  if (page.row >= 0) return h("article", {}, ofMessage(page.run, page.row));
  if (line || state) return h("article", {}, line ? ofLine(page.run, line) : ofNode(page.run, state));
  if (view.line) return soft("This page does not have that log line. The log may have dropped it.");
  return soft(view.m ? `The recordings have no message ${view.m}.` : "Select a message, a log line or a node.");
}

function ofMessage(run, row) {
  const id = run.idOf(row),
    target = run.targetOf(row),
    flags = run.flags[row],
    content = h("dl.fields", { id: "content" });
  const isHalt = line =>
    ["process_crashed", "process_blocked"].includes(line.event) &&
    run.nodes[line.lane]?.process === run.nodes[run.lanes[run.target[row]]].process;
  const lines = run.lines.filter(line => line.message === id && ((line.of ?? line.node) === target || isHalt(line))),
    halt = lines.findLast(isHalt),
    effects = run.effectsOf(row);
  const known = ns => ns >= 0 && duration(ns),
    isHandled = !isNaN(run.handled[row]);
  run.contentOf(row).then(([fields, answer]) => {
    const entries = [...Object.entries(fields), ...(answer === null ? [] : [["⇒ answer", answer]])];
    fill(content, pairs(entries.length ? entries : [["no fields", ""]]));
  });
  return [
    h("h2", {}, own(run.typeOf(row)), " ", h("span.chip", { id: "id" }, id)),
    h("p", {}, way(row)),
    run.endingOf(row) && h(`p.banner.${toneOf(run, row) || "unknown"}`, {}, own(run.endingOf(row))),
    halt?.event === "process_blocked" && h("p.banner", {}, own(`The process blocked: ${errorIn(halt)}`)),
    part("Content", content),
    part("Code", code(run.sourceOf(row), lines.find(line => line.fields.traceback) ?? halt)),
    part("Stack", halt?.fields.stack?.includes("\n") && h("pre", {}, halt.fields.stack)),
    part(
      "Times",
      facts({
        [flags & TIMER ? "due" : "sent"]: run.clock(run.sent[row]),
        "on its way": flags & FAR && known(run.came[row]),
        waited: isHandled
          ? !(flags & TIMER) && known(run.handled[row] - run.came[row])
          : "no recording shows it handled",
        [["answered", "refused"].includes(run.outcomeOf(row)) ? "answered after" : "ended after"]:
          flags & ASK && (known(run.settled[row]) || known(run.answered[row]) || "no end is recorded"),
        outcome: run.outcomeOf(row),
      }),
    ),
    part(
      "Caused by",
      list(run.causesOf(row, CAUSES_SHOWN).reverse(), messageRow) ??
        soft(run.cause[row] === NO_CAUSE ? "No message: it began here." : "A message that this page does not have."),
    ),
    part(`Effects (${number(effects.length)})`, list(effects, messageRow, 8)),
    id !== view.request &&
      h("button", { onclick: () => chooseRequest(id, run.sent[row], run.answered[row] || 0) }, "Show its waterfall"),
    part("Log", list(lines, lineRow, 8)),
    part("Changes", isHandled && changes(run, row)),
    part(
      "Replay to just before it",
      isHandled && command(`${run.replay[0]} ${quoted(target)} --stop-at ${id} ${run.replay[1]}`, { id: "replay" }),
    ),
  ];
}

/** Returns what a message has changed in its receiver; or the command that shows it, if no code may run. */
function changes(run, row) {
  const [replay, folder] = run.replay;
  const words = `${replay} ${quoted(run.targetOf(row))} --changes --message ${run.idOf(row)} ${folder}`;
  const typed = command(words, { id: "changes-command" });
  if (!run.canReplay) return [soft("This command shows them, and so does a page of view --replay:"), typed];
  const shown = h("div", { id: "changes", "aria-live": "polite" }, soft("The receiver is being replayed."));
  run.changesOf(row).then(({ inputs, notes }) => {
    const found = inputs.flatMap(input => input.changes);
    const more = inputs.reduce((sum, input) => sum + input.change_count, 0) - found.length;
    const pair = each => [each.path, `${each.old ?? "nothing"} → ${each.new ?? "nothing"}`];
    fill(
      shown,
      found.length ? h("dl.fields", {}, pairs(found.map(pair))) : inputs.length ? soft("No attribute changed.") : typed,
      more > 0 && soft(`And ${number(more)} more.`),
      notes.map(note => soft(own(note))),
    );
  });
  return shown;
}

/** Returns the text of a handler, with a mark on the line that the traceback or the stack of an event names. */
function code(source, event) {
  if (!source) return null;
  const { traceback = "", stack = "" } = event?.fields ?? {};
  const innermostFirst = [
    ...[...traceback.matchAll(/File "(.*)", line (\d+), in (.*)/g)].reverse(),
    ...stack.matchAll(/^(.*):(\d+) in (.*)$/gm),
  ];
  const isHandler = ([, file, , name]) =>
    (source.file === file || source.file.endsWith(`/${file}`)) && `.${source.name}`.endsWith(`.${name}`);
  const failed = +innermostFirst.find(isHandler)?.[2];
  const lines = source.text.map((text, index) =>
    h(source.line + index === failed ? "mark" : "span", { "data-line": source.line + index }, text || " "),
  );
  return [
    h("code.soft", {}, own(`${source.file}:${failed || source.line}`)),
    lines.length ? h("pre.source", { tabindex: 0 }, lines) : soft(`${source.name} is not at this place on this computer.`),
    source.isNewer && soft("The file has changed since the run began."),
  ];
}

function ofLine(run, line) {
  const { traceback, stack, ...fields } = line.fields,
    row = run.find(line.message, line.of ?? line.node);
  const readable = ([key, value]) =>
    /_ns$/.test(key) && value && value < 1e17 ? [key.slice(0, -3), duration(value)] : [key, value];
  return [
    h("h2", {}, own(line.event), " ", h("span.chip", {}, line.level)),
    h("p", {}, own(line.node), ` at ${run.clock(line.at)}`),
    h("dl.fields", {}, pairs(Object.entries(fields).map(readable))),
    part(line.of ? "The answer came from" : "While it handled", row >= 0 && list([row], messageRow)),
    part("Stack", stack && h("pre", {}, stack)),
    part("Traceback", traceback && h("pre", {}, traceback)),
  ];
}

function ofNode(run, { node, state, spans, error, mailbox, rate, now }) {
  const isWarning = line => line.level === "warning" && !["printed", "process_restarting"].includes(line.event),
    warnings = run.lines.filter(line => run.nodes[line.lane] === node && isWarning(line));
  const spanRow = span => item(span.sort, { onclick: () => change(including(span.at)) }, span.text, span.at);
  return [
    h("h2", {}, own(node.name), " ", h("span.chip", {}, state)),
    error && h("p.banner", {}, own(error)),
    facts({
      kind: node.kind,
      process: node.process,
      host: node.host,
      links: node.links.join(", "),
      is: spans.map(span => span.text).join("\n"),
      status: now?.status !== error && now?.status,
      "waits for": now?.waits_for,
      restarts: now?.restarts,
      mailbox: mailbox === null ? "unknown" : `${number(mailbox)} waiting`,
      messages: `${brief(rate)}/s`,
      ...now?.warnings,
    }),
    h(
      "button",
      { "data-key": "its", onclick: () => change({ node: node.name, tab: "messages" }) },
      "Show its messages",
    ),
    part("Errors, the last first", list(node.errors.toReversed(), lineRow, 5)),
    part("Warnings, the last first", list(warnings.reverse(), lineRow, 3)),
    part("Roles, faults and restarts, the last first", list(node.spans.toReversed(), spanRow, 12)),
  ];
}
