// A message or a log line as a row of a list. Lists have all that the timeline has, for keyboards and screen readers.

import { OF_A_MESSAGE, rank, toneOf } from "./filter.js";
import { colourOf } from "./paint.js";
import { errorIn } from "./states.js";
import { fill, h, own } from "./text.js";
import { NO_FILTER, change, chooseLine, chooseMessage, page, view } from "./view.js";

const PAGE = 50;

const preview = fields =>
  Object.entries(fields)
    .slice(0, 8)
    .map(([key, value]) => [own(key), "=", own(value.slice(0, 120)), " "]);

export const way = row => [own(page.run.senderOf(row)), " → ", own(page.run.targetOf(row))];

export function item(tone, about, title, at, content) {
  return h(
    "li",
    {},
    h(`button.row.${tone}`, about, h("span.one", {}, title), h("span.soft", {}, page.run.clock(at)), content),
  );
}

export function messageRow(row, times = 1) {
  const { run } = page,
    content = h("code.one", {}),
    ending = run.endingOf(row).split(":")[0];
  run.contentOf(row).then(([fields, answer]) => {
    fill(content, ending && `${ending} `, preview(fields), answer !== null && ["⇒ ", own(answer.slice(0, 120))]);
  });
  const about = { "data-key": run.idOf(row), "aria-current": row === page.row, style: `--type:${colourOf(row)}` };
  const title = [h("b", {}, own(run.typeOf(row))), times > 1 && h("span.chip", {}, `×${times}`), " ", way(row)];
  return item(toneOf(run, row), { ...about, onclick: () => chooseMessage(row) }, title, run.sent[row], content);
}

/** A line about a failure or a loss leads to its message, unless that is selected already. */
export function lineRow(line) {
  const onclick = () => {
    const row = OF_A_MESSAGE.includes(line.event) ? page.run.find(line.message, line.of ?? line.node) : -1;
    if (row < 0 || row === page.row) return chooseLine(line);
    chooseMessage(row);
    if (line.at > view.at) change({ at: line.at }, false); // the map shows the trouble, not the time before it
  };
  const tone = rank(line.level) ? line.level : "",
    hasWords = ["printed", "process_crashed", "process_blocked", "process_ends", "bad_answer"].includes(line.event),
    text = line.fields.error ?? (hasWords && errorIn(line));
  const content = h("code.one", {}, text ? own(text.slice(0, 200)) : preview(line.fields));
  const about = { "data-key": line.key, "aria-description": line.level, onclick };
  return item(
    tone,
    about,
    [
      h("b", {}, own(line.event)),
      line.times > 1 && h("span.chip", {}, `×${line.times}`),
      [" ", own(line.node), line.otherNodes && ` and ${line.otherNodes} more`],
    ],
    line.at,
    content,
  );
}

/** Says why a list is empty, if the search or a filter has emptied it. */
export const nothingFits = noun => [
  h("p.soft", {}, own([`No ${noun} fits the search and the filters.`, ...page.shown.doubts].join(" "))),
  h("button", { onclick: () => change(NO_FILTER) }, "Clear them"),
];

/** Returns a list of the first items, and a button for more. */
export function list(items, rowOf, first = PAGE) {
  if (!items.length) return null;
  const rows = h(
    "ul",
    {},
    Array.from(items.slice(0, first), each => rowOf(each)),
  );
  const onclick = ({ target }) => {
    const count = rows.children.length;
    rows.append(...Array.from(items.slice(count, count + PAGE), each => rowOf(each)));
    rows.children[count].firstChild.focus();
    target.hidden = count + PAGE >= items.length;
  };
  return [rows, items.length > first && h("button", { onclick }, "Show more")];
}
