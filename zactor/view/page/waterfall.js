// Draws a request as a waterfall. Its times, words and folds come from `requests.py`.

import { rank } from "./filter.js";
import { lineRow, list } from "./rows.js";
import { $, clamp, command, counted, duration, fill, h, number, own, quoted } from "./text.js";
import { NO_CHOICE, change, chooseMessage, page, view } from "./view.js";

const DEPTH_MAX = 10;
const openFolds = new Set();

/** Tells the map between which nodes the request went. */
export function showPath(pairs) {
  const { names, lanes, nodes } = page.run;
  const nodeOf = actor => nodes[lanes[names.indexOf(actor)]]?.name ?? actor;
  document.dispatchEvent(new CustomEvent("request-path", { detail: pairs.map(pair => pair.map(nodeOf)) }));
}

export function waterfall(request) {
  if (request.problem) {
    const words = `${page.run.trace} ${quoted(view.request)} ${page.run.replay[1]}`;
    return h("article", {}, h("p", {}, own(request.problem)), command(words, { id: "trace-command" }));
  }
  const axis = h("div.times", {}, ...["0", duration(request.duration)].map(label => h("span", {}, label)));
  const heads = [h("th", {}, "Message"), h("th.node", {}, "Node"), h("th.took", {}, "Took"), h("th.bars", {}, axis)];
  const rows = request.rows.map(row => withFold(request, row));
  const lines = page.run.lines.filter(line => rank(line.level) && request.logged.includes(line.message));
  const legend = Object.entries(request.legend).map(([sort, words]) => h("span.key", { "data-sort": sort }, words));
  return [
    h(
      "div",
      { id: "sentence" },
      h(`h3.${request.isBad ? "error" : ""}`, {}, own(request.text), " ", own(request.outcome)),
      request.reasons.map(reason),
    ),
    h("table", { id: "waterfall" }, h("thead", {}, h("tr", {}, heads)), h("tbody", {}, rows)),
    legend.length && h("p.soft.legend", {}, "Critical path:", legend),
    request.notes.map(note => h("p.soft", {}, own(note))),
    list(lines, lineRow, 4),
  ];
}

/** Returns the page's row for a link to a message, or -1. A message to an entity is there under an attempt's id. */
function rowOf([ids, target]) {
  return ids.map(id => page.run.find(id, target)).find(row => row >= 0) ?? -1;
}

const follow = link => event => {
  event.stopPropagation();
  const row = rowOf(link);
  if (row >= 0) chooseMessage(row, true);
  else change({ ...NO_CHOICE, at: view.at, m: link[0][0], tab: "details" }); // the details say that it is missing
};

function reason({ sort, text, link, isNested }, index) {
  const words = link ? h("button.stop", { onclick: follow(link), "data-key": index }, own(text)) : own(text);
  return h(`p.key.${isNested ? "nested" : ""}`, { "data-sort": sort }, words);
}

function withFold(request, row) {
  if (!row.foldedCount) return messageRow(request, row);
  const key = `${view.request} ${row.link}`,
    isOpen = openFolds.has(key);
  const onclick = event => {
    event.stopPropagation();
    if (!openFolds.delete(key)) openFolds.add(key);
    fill($("request-sheet"), waterfall(request));
  };
  const label = counted(row.foldedCount, "folded message");
  const about = { onclick, "data-key": key, "aria-expanded": isOpen, "aria-label": label, title: label };
  const left = row.foldedCount - row.folded.length;
  return [
    messageRow(request, row, h("button.fold", about, `${isOpen ? "−" : "+"}${number(row.foldedCount)}`)),
    isOpen && row.folded.map(each => messageRow(request, each)),
    isOpen && left && noteRow(row, `And ${number(left)} more, which zactor trace --json shows.`),
  ];
}

const indent = row => `--depth:${Math.min(row.depth, DEPTH_MAX)}`;

function noteRow(row, text) {
  return h(`tr.note.${row.isBad ? "error" : ""}`, { style: indent(row) }, h("td", { colspan: 4, title: text }, own(text)));
}

function messageRow(request, row, fold) {
  const [ids] = row.link;
  const isCurrent = ids.includes(view.m) && rowOf(row.link) === page.row;
  const name = h(
    "button.stop.one",
    { "data-key": row.link, title: row.text },
    row.times > 1 && `${number(row.times)} × `,
    own(row.text),
    row.answer && h("span.soft", {}, " ⇒ ", own(row.answer)),
  );
  return [
    h(
      `tr.${row.isBad ? "error" : ""}.${row.folded ? "" : "unfolded"}`,
      { onclick: follow(row.link), "data-id": ids[0], "aria-current": isCurrent, style: indent(row) },
      h("td", {}, h("div.label", {}, name, fold)),
      h("td.node", { title: row.node }, own(row.node)),
      h("td.took", {}, row.took),
      h("td", {}, bar(request, row)),
    ),
    row.note && noteRow(row, row.note),
  ];
}

/** Returns a thin bar for the life of a message, and on it a thick one for each part of the critical path. */
function bar(request, row) {
  const percent = at => clamp((100 * at) / (request.duration || 1), 0, 100);
  const place = ({ start, end }) => `left:${percent(start)}%;width:${percent(end ?? start) - percent(start)}%`;
  const parts = row.parts.map(part =>
    h("i", { "data-sort": part.sort, style: place(part), title: part.text, onclick: follow(part.link ?? row.link) }),
  );
  return h("div.track", {}, row.start !== null && h("i.life", { style: place(row) }), parts);
}
