import type { GroupOverview } from "@lockstep/operator/readers"
import { formatCount } from "@lockstep/operator/text"
import { badge, link, live, notice } from "./components.ts"
import { icon, type IconName } from "./icons.ts"
import { linkTo } from "./links.ts"
import { type Content, type Markup, markup } from "./markup.ts"

/** The entries of the navigation, in order. A new view needs an entry here, and a route. */
const SECTIONS = {
  Overview: { path: "/", icon: "pulse" },
  Actors: { path: "/classes", icon: "cube" },
  SQL: { path: "/sql", icon: "search" },
  Runs: { path: "/runs", icon: "flag" },
  Calls: { path: "/calls", icon: "arrows" },
  Errors: { path: "/errors", icon: "warning" },
  "Dead letters": { path: "/dead-letters", icon: "letter" },
  Dissents: { path: "/dissents", icon: "fork" },
} as const satisfies Record<string, { readonly path: string; readonly icon: IconName }>

export type Section = keyof typeof SECTIONS

/** The part of a page that differs between views. */
export interface View {
  readonly section: Section | undefined
  readonly title: string
  /** Default: the title. */
  readonly heading?: Content
  /** One line below the heading. */
  readonly lead?: Content
  /** Links to the views above this one. */
  readonly trail?: ReadonlyArray<readonly [name: string, link: string]>
  /** The group whose health the page shows. Default: the least healthy one. */
  readonly group?: string
  /** If true, the page reloads as soon as its address answers without an error. */
  readonly isWaiting?: boolean
  readonly body: Content
}

/** The facts that every page shows around its view. */
export interface Surroundings {
  readonly groups: ReadonlyArray<GroupOverview>
  readonly counts: Readonly<Partial<Record<Section, number>>>
  readonly access: string
}

const HEALTH_ORDER = ["diverged", "down", "degraded", "healthy"] as const
const FAVICON = `data:image/svg+xml,${encodeURIComponent('<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 16 16"><rect width="16" height="16" rx="4" fill="#4f46e5"/><path d="M3.5 4.5h5M5.5 8h5M7.5 11.5h5" stroke="#fff" stroke-width="1.8" stroke-linecap="round"/></svg>')}`

/** Renders a whole page. The page is complete without JavaScript; its script only refreshes it. */
export function renderPage(view: View, around: Surroundings): string {
  const shown = around.groups.filter(({ group }) => (view.group ?? group) === group)
  const health = HEALTH_ORDER.find((one) => shown.some((group) => group.health === one))
  const trail = view.trail?.map(([name, href]) => markup`<a href="${href}">${name}</a>`)
  return markup`<!doctype html>
<html lang="en">
<head>
  <meta charset="utf-8">
  <meta name="viewport" content="width=device-width, initial-scale=1">
  <title>${view.title} · Lockstep</title>
  <link rel="icon" href="${FAVICON}">
  <link rel="stylesheet" href="/page.css">
  <script type="module" src="/page.js"></script>
</head>
<body${view.isWaiting === true && " data-waiting"}>
  <header><div class="sidebar">
    <a class="skip" href="#view">Skip to the content</a>
    <a class="brand" href="/">${icon("steps")}Lockstep</a>
    <div id="navigation" data-live>${sectionsOf(view, around)}${groupsOf(view, around)}</div>
    <p class="access">${around.access}</p>
  </div></header>
  <main id="view">
    <div class="heading">
      <div>
        ${trail && markup`<nav class="trail" aria-label="Breadcrumbs">${trail}</nav>`}
        <h1>${view.heading ?? view.title}</h1>
        ${view.lead !== undefined && markup`<p class="lead">${view.lead}</p>`}
      </div>
      <p id="health" role="status" data-live>${badge(health ?? "connecting", health ?? "plain")}</p>
      <label class="switch"><input id="live" type="checkbox" checked> Live updates</label>
    </div>
    ${view.section !== "Overview" && live("trouble", troubleOf(shown))}
    ${view.body}
  </main>
</body>
</html>`.source
}

/** Shows the first problem, such as code that `lockstep dev` cannot load. The overview lists them all. */
function troubleOf(groups: Surroundings["groups"]): Content {
  const troubled = groups.find(({ problems }) => problems.length > 0)
  if (troubled === undefined) return undefined
  const { group, problems } = troubled
  return notice("warn", [link(linkTo("/", { group }), `Group ${group}`), ": ", problems[0]])
}

function sectionsOf({ section }: View, { counts }: Surroundings): Markup {
  const links = Object.entries(SECTIONS).map(([name, { path, icon: shape }]) => {
    const count = counts[name as Section] ?? 0 // a key of SECTIONS
    const figure =
      count > 0 && markup` <span class="count">${formatCount(count)}${name === "Runs" && " suspended"}</span>`
    return markup`<a href="${path}" aria-current="${name === section ? "page" : "false"}">${icon(shape)}${name}${figure}</a>`
  })
  return markup`<nav aria-label="Views">${links}</nav>`
}

function groupsOf(view: View, { groups }: Surroundings): Content {
  const links = groups.map(
    ({ group, health }) =>
      markup`<a href="${linkTo("/", { group })}" aria-current="${String(groups.length > 1 && view.section === "Overview" && group === view.group)}"><span class="dot ${health}"></span><span class="name">${group}</span> <small>${health}</small></a>`,
  )
  return groups.length > 0 && markup`<nav class="groups" aria-label="Groups"><p>Groups</p>${links}</nav>`
}
