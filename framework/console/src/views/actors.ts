import type { InspectedKeys } from "@lockstep/operator/readers"
import { formatCount, formatCountOf } from "@lockstep/operator/text"
import type { ApiClass } from "lockstep/dynamic"
import { badge, card, code, emptyState, link, orFailure, table } from "../components.ts"
import { signatureOf } from "../fields.ts"
import type { View } from "../layout.ts"
import { linkTo, linkToActor, type Query } from "../links.ts"
import { type Content, type Markup, markup } from "../markup.ts"
import type { Sources } from "../sources.ts"

const PAGE_KEYS = 60

/** Lists a class's actors by key. The list is not live, because reading it costs the replicas a scan. */
export async function actorsView(sources: Sources, query: Query): Promise<View> {
  const { class: type = "", key: prefix = "", after = "" } = query
  const described = await sources.classOf(type)
  const skipped = after !== "" && /^\d{1,12}$/.test(query["skipped"] ?? "") ? Number(query["skipped"]) : 0
  const list = sources
    .inspector(described.group)
    .then((inspector) => inspector.keys(type, { prefix, after, limit: PAGE_KEYS }))
    .then((page) => listOf(page, { type, prefix, skipped }))
  return {
    section: "Actors",
    title: type,
    trail: [["Actors", "/classes"]],
    lead: `Version ${described.version} · ${described.mode.kind} · group ${described.group}`,
    group: described.group,
    body: [searchFormOf(type, prefix), await orFailure("The keys", list), methodsOf(described)],
  }
}

/** Returns the address for a search: that of the actor with exactly this key, or else that of the list. */
export async function findActor(sources: Sources, { class: type = "", key = "" }: Query): Promise<string> {
  const { group } = await sources.classOf(type)
  const exists = async (): Promise<boolean> => {
    const { replicas } = await (await sources.inspector(group)).actor(type, key)
    return replicas.some(({ status }) => status === "present" || status === "frozen")
  }
  const isExact = key !== "" && (await exists().catch(() => false)) // the list then shows the cause
  return isExact ? linkToActor({ type, key }) : linkTo("/actors", { class: type, key })
}

function searchFormOf(type: string, prefix: string): Markup {
  return markup`<form class="search" role="search" action="/find">
    <input type="hidden" name="class" value="${type}">
    <input type="search" name="key" value="${prefix}" aria-label="Key or prefix" placeholder="A key, or the start of one" autocomplete="off" spellcheck="false">
    <button class="primary">Find</button>
    <button formaction="/actors">List by prefix</button>
  </form>`
}

interface Place {
  readonly type: string
  readonly prefix: string
  /** The number of keys on the earlier pages. */
  readonly skipped: number
}

function listOf({ keys, hasMore, total }: InspectedKeys, place: Place): Markup {
  const { type, prefix, skipped } = place
  if (total === 0) return card("Keys", noKeysOf(place))
  const end = skipped + keys.length
  const items = keys.map((key) => markup`<li>${link(linkToActor({ type, key }), keyOf(key))}</li>`)
  const turn = (name: string, to: Parameters<typeof linkTo>[1]): Markup =>
    markup`<a class="button" href="${linkTo("/actors", { class: type, key: prefix, ...to })}">${name}</a>`
  const turns = [
    skipped > 0 && turn("First", {}),
    hasMore && turn("Next", { after: keys.at(-1), skipped: end }),
  ]
  const foot =
    keys.length < total &&
    markup`<nav class="foot" aria-label="Pages"><span>${formatCount(skipped + 1)}–${formatCount(end)} of ${formatCount(total)}</span><span class="aside">${turns}</span></nav>`
  return card("Keys", [markup`<ul class="keys">${items}</ul>`, foot], formatCountOf(total, "actor"))
}

/** Quotes a key whose white space would be invisible. */
function keyOf(key: string): Markup {
  return code(/^[\s"]|\s$|[\t\n\r]/.test(key) ? JSON.stringify(key) : key)
}

function noKeysOf({ type, prefix }: Place): Content {
  if (prefix === "")
    return emptyState(
      "cube",
      "No actors yet",
      "An actor's first command creates it. Enter any key above to open it.",
    )
  return emptyState("search", `No key starts with ${JSON.stringify(prefix)}`, [
    "An actor's first command creates it. ",
    link(linkToActor({ type, key: prefix }), "Open this key anyway"),
  ])
}

function methodsOf({ methods }: ApiClass): Markup {
  const rows = methods.map((method) => ({
    cells: [
      code(`${method.name}${signatureOf(method)}`),
      badge(method.workflow ? "workflow" : method.kind, method.kind === "command" ? "accent" : "plain"),
      method.allow === undefined ? "all" : method.allow.join(", ") || "none",
    ],
  }))
  return card("Methods", table("Methods", ["Method", "Kind", "Callers"], rows))
}
