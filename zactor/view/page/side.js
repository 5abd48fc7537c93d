// The tabs beside the timeline: problems of the whole run, messages and log lines in view, and details.

import { details } from "./details.js";
import { linesBefore } from "./filter.js";
import { lineRow, list, messageRow, nothingFits } from "./rows.js";
import { $, brief, fill, h, number, own } from "./text.js";
import { change, isFiltered, isFollowing, page, span, view } from "./view.js";

const TABS = ["problems", "messages", "log", "details"];

let last = [],
  subject = "";

export function showSide() {
  const { run, shown } = page,
    [from, to] = span();
  const tab = TABS.includes(view.tab) ? view.tab : shown.problems.length ? "problems" : "messages";
  const log = shown.lines.slice(linesBefore(from, shown.lines), linesBefore(to, shown.lines));
  const items = { problems: shown.problems, messages: shown.between(from, to), log };
  for (const each of TABS) {
    $(each).setAttribute("aria-selected", each === tab);
    $(each).tabIndex = each === tab ? 0 : -1;
    fill($(each).lastChild, items[each] && brief(items[each].length));
  }
  const about = [
    tab,
    view.m,
    view.of,
    view.line,
    view.card,
    ["messages", "log"].includes(tab) && [view.from, view.to],
  ].join();
  const key = [about, shown, view.theme, ...(view.card && tab === "details" ? [page.now, view.at, view.to] : [])];
  if (key.every((each, index) => each === last[index])) return;
  $("sheet").setAttribute("aria-labelledby", tab);
  fill($("sheet"), tab === "details" ? details() : listed(run, tab, items[tab]));
  if (about !== subject) $("sheet").scrollTop = 0;
  [last, subject] = [key, about];
}

function listed(run, tab, items) {
  if (tab === "problems") {
    const blamed = run.find(...run.blamed),
      rowOf = each => ("row" in each ? messageRow(each.row, each.times) : lineRow(each)),
      none = run.gaps.length ? "No warnings or errors in the rest of the run." : "No warnings or errors.";
    return [
      run.because.includes("\n") && h("p", {}, h("pre", {}, run.because)),
      blamed >= 0 && [h("p.soft", {}, "The run went wrong at this message:"), list([blamed], messageRow)],
      run.gaps.map(gap => h("p.soft", {}, own(gap))),
      list(items, rowOf) ?? (isFiltered() ? nothingFits("problem") : h("p.soft", {}, none)),
    ];
  }
  const [noun, all] = tab === "log" ? ["log line", page.shown.lines] : ["message", page.shown.rows],
    isNewestFirst = (run.isLive && isFollowing()) || (run.because && `${view.at}` === `${run.wrong ?? run.last}`);
  if (items.length) return list(isNewestFirst ? items.toReversed() : items, tab === "log" ? lineRow : messageRow);
  if (!all.length && isFiltered()) return nothingFits(noun);
  return [
    h("p.soft", {}, `No ${noun} in this time. The whole run has ${number(all.length)}.`),
    all.length > 0 && h("button", { onclick: $("all").onclick }, "Show the whole run"),
  ];
}

export function attendSide() {
  for (const tab of TABS) $(tab).onclick = () => change({ tab });
  $("tabs").onkeydown = ({ key, target }) => {
    const by = { ArrowRight: 1, ArrowLeft: TABS.length - 1 }[key],
      next = $(TABS[(TABS.indexOf(target.id) + by) % TABS.length]);
    next?.focus();
    next?.click();
  };
  $("sheet").onkeydown = event => {
    const rows = [...$("sheet").querySelectorAll(".row")];
    const next = rows[rows.indexOf(event.target) + { ArrowDown: 1, ArrowUp: -1 }[event.key]];
    if (next) event.preventDefault();
    next?.focus();
  };
}
