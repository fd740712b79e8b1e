import type { GroupOverview } from "../status/observer.ts"
import { type TableCell, summaryFiguresOf, type StatusTable, statusTablesOf } from "../status/tables.ts"

/**
 * Renders one group's status page as HTML, with links to all groups of the project. The page is complete
 * without JavaScript; its script only refreshes it.
 */
export function renderStatusPage(overview: GroupOverview, all: ReadonlyArray<GroupOverview>): string {
  const { group, health, problems } = overview
  const figures = summaryFiguresOf(overview).map(
    ([name, value]) => markup`<div><dt>${name}</dt><dd>${value}</dd></div>`,
  )
  return markup`<!doctype html>
<html lang="en">
<head>
  <meta charset="utf-8">
  <meta name="viewport" content="width=device-width, initial-scale=1">
  <title>${group}: ${health} · Lockstep</title>
  <link rel="icon" href="data:,">
  <link rel="stylesheet" href="page.css">
  <script type="module" src="page.js"></script>
</head>
<body>
  <header>
    <h1><small>Lockstep group</small> ${group}</h1>
    <p role="status"><span class="badge ${health}">${health}</span></p>
    <label><input type="checkbox" checked> Live updates</label>
  </header>
  <main>
    ${all.length > 1 ? [navigationOf(all, group)] : []}
    <ul aria-label="Problems">${problems.map((problem) => markup`<li>${problem}</li>`)}</ul>
    <dl>${figures}</dl>
    ${statusTablesOf(overview).map(sectionOf)}
  </main>
</body>
</html>`.source
}

function navigationOf(all: ReadonlyArray<GroupOverview>, current: string): Markup {
  const links = all.map(
    ({ group, health }) =>
      markup`<a href="?group=${group}" aria-current="${group === current ? "page" : "false"}">${group} <span class="badge ${health}">${health}</span></a>`,
  )
  return markup`<nav aria-label="Groups">${links}</nav>`
}

/**
 * Renders a status table as an HTML section. The section is focusable, so that keyboard users can scroll it
 * on a narrow screen.
 */
function sectionOf({ title, columns, rows, empty }: StatusTable): Markup {
  const head = columns.map((column) => markup`<th scope="col">${column}</th>`)
  const body = rows.map((row) => markup`<tr>${row.map(cellOf)}</tr>`)
  const table = markup`<table aria-labelledby="${title}"><thead><tr>${head}</tr></thead><tbody>${body}</tbody></table>`
  const content = rows.length === 0 ? markup`<p>${empty}</p>` : table
  return markup`<section tabindex="0" aria-labelledby="${title}"><h2 id="${title}">${title}</h2>${content}</section>`
}

function cellOf(cell: TableCell, column: number): Markup {
  if (typeof cell === "string")
    return column === 0 ? markup`<th scope="row">${cell}</th>` : markup`<td>${cell}</td>`
  if (cell.tone === "code") return markup`<td><code>${cell.text}</code></td>`
  return markup`<td><span class="badge ${cell.tone}">${cell.text}</span></td>`
}

/** Trusted HTML. A class, so that no value parsed from JSON can be mistaken for it. */
class Markup {
  readonly source: string

  constructor(source: string) {
    this.source = source
  }
}

/** Template tag for HTML. Escapes every interpolated value that is not already `Markup`. */
function markup(
  raw: TemplateStringsArray,
  ...values: ReadonlyArray<string | Markup | ReadonlyArray<Markup>>
): Markup {
  return new Markup(String.raw({ raw }, ...values.map((value) => [value].flat().map(sourceOf).join(""))))
}

function sourceOf(value: string | Markup): string {
  return value instanceof Markup
    ? value.source
    : value.replaceAll(/[&<>"']/g, (sign) => `&#${sign.codePointAt(0)};`)
}
