// The runs of one workflow: counts by status and by line, and one page of the list. `run_list.py` has the data.

import { TONES, chip, choices, dated, lasting, link, table } from "./runs-parts.js";
import { $, counted, fill, h, number, own, speak } from "./text.js";

const NO_FILTER = { status: "", place: "", waits_for: "", page: "" };

export function showList(list, node, workflows) {
  const chosen = choices();
  fill($("workflows"), workflows.map(each => link({ ...NO_FILTER, node: each }, each === node, own(each))));
  showStatuses(list, chosen);
  showLines(list, chosen);
  const filters = [chosen.status, chosen.place && `at ${chosen.place}`, chosen.q && `with “${chosen.q}” in the key`];
  const filter = filters.filter(Boolean).join(" ");
  fill($("found"), counted(list.found, "run"));
  fill($("chosen"), filter && [own(filter), " · ", link({ ...NO_FILTER, q: "" }, false, "Show all")]);
  speak(`${counted(list.found, "run")} ${filter}`);
  $("order").value = chosen.order ?? "";
  const heads = ["Key", "Status", "Line", "Waits for", "Since", "Started", "Error"];
  const rows = list.rows.map(row => cellsOf(row, node, list.read_ns));
  const nothing = h("p.soft", {}, filter ? "No run fits." : "This workflow has no runs.");
  fill($("rows"), rows.length ? table("Runs", heads, rows) : nothing);
  showPages(list);
}

function showStatuses({ statuses }, chosen) {
  const all = Object.values(statuses).reduce((sum, count) => sum + count, 0);
  const tile = (status, count) =>
    link(
      { ...NO_FILTER, status },
      status === (chosen.status ?? ""),
      h(`b.${(count && TONES[status]) || ""}`, {}, number(count)),
      ` ${status || "in all"}`,
    );
  const names = Object.keys({ ...TONES, ...statuses });
  fill($("statuses"), tile("", all), names.map(status => tile(status, statuses[status] ?? 0)));
}

function showLines(list, chosen) {
  const rows = list.lines.map(({ status, place, waits_for, runs, troubled, since_ns }) => {
    const isCurrent = status === chosen.status && place === chosen.place && waits_for === (chosen.waits_for ?? "");
    return [
      link({ status, place, waits_for, page: "" }, isCurrent, own(place || "no line")),
      [chip(status), status === "running" && troubled && h("span.chip.error", {}, `${number(troubled)} in trouble`)],
      own(waits_for),
      number(runs),
      lasting(list.read_ns - since_ns),
    ];
  });
  fill(
    $("lines"),
    list.damage.map(text => h("p.banner", { role: "alert" }, "Some runs are missing here: ", own(text))),
    rows.length && table("Runs by line", ["Line", "Status", "Waits for", "Runs", "Longest wait"], rows),
    list.lines_left_out && h("p.soft", {}, `${counted(list.lines_left_out, "further line")}: see zactor state list.`),
  );
}

function cellsOf(row, node, now) {
  return [
    link({ node, key: row.key }, false, h("span", { title: row.key }, own(row.key))),
    [
      chip(row.status),
      row.is_cancelled && row.status === "parked" && chip("cancelled"),
      row.attempts && h("span.chip.error", {}, counted(row.attempts, "failed attempt")),
      row.next_attempt_ns > now && h("span.chip", {}, `attempt ${row.attempt} in ${lasting(row.next_attempt_ns - now)}`),
    ],
    own(row.place),
    own(row.waits_for),
    row.since_ns && lasting(now - row.since_ns),
    dated(row.started_ns),
    h("code", { title: row.error }, own(row.error)),
  ];
}

function showPages({ found, first, rows, page_rows }) {
  const page = first / page_rows;
  $("pages").hidden = found <= page_rows;
  fill(
    $("pages"),
    page > 0 && link({ page: page - 1 }, false, "← Previous"),
    h("span.soft", {}, `${number(first + 1)} to ${number(first + rows.length)} of ${number(found)}`),
    first + rows.length < found && link({ page: page + 1 }, false, "Next →"),
  );
}
