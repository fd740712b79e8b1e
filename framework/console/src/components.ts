import { errorMessageOf, Failure } from "@lockstep/operator/text"
import { icon, type IconName } from "./icons.ts"
import { type ActorAddress, linkToActor } from "./links.ts"
import { type Content, type Markup, markup } from "./markup.ts"

/** The colour of a badge or a notice. A group's health is a tone too. */
export type Tone = "good" | "warn" | "bad" | "plain" | "accent" | "healthy" | "degraded" | "down" | "diverged"

/** Marks a region that live updates refresh. A field that the user edits must lie outside all such regions. */
export function live(id: string, content: Content): Markup {
  return markup`<div id="${id}" class="stack" data-live>${content}</div>`
}

/** Returns a titled section. The section is focusable, so that keyboard users can scroll a wide table. */
export function card(title: string, content: Content, aside?: Content): Markup {
  const id = idOf(title)
  return markup`<section id="${id}-card" class="card" tabindex="0" aria-labelledby="${id}"><div class="card-head"><h2 id="${id}">${title}</h2>${aside !== undefined && markup`<div class="aside">${aside}</div>`}</div>${content}</section>`
}

/** A row with an id keeps its focus and its open details while live updates insert others. */
export interface Row {
  readonly id?: string
  readonly cells: ReadonlyArray<Content>
}

export function table(name: string, columns: ReadonlyArray<string>, rows: ReadonlyArray<Row>): Markup {
  const head = columns.map((column) => markup`<th scope="col">${column}</th>`)
  const body = rows.map(
    ({ id, cells: [first, ...others] }) =>
      markup`<tr${id !== undefined && markup` id="${idOf(id)}"`}><th scope="row">${first}</th>${others.map((cell) => markup`<td>${cell}</td>`)}</tr>`,
  )
  return markup`<table aria-label="${name}"><thead><tr>${head}</tr></thead><tbody>${body}</tbody></table>`
}

/** Returns a valid id that differs for different names, and from the ids that the layout uses. */
export function idOf(name: string): string {
  return `id-${name.replaceAll(/[^A-Za-z\d]/g, (sign) => `_${sign.charCodeAt(0).toString(16)}_`)}`
}

export function badge(text: string, tone: Tone): Markup {
  return markup`<span class="badge ${tone}">${text}</span>`
}

export function code(text: string): Markup {
  return markup`<code>${text}</code>`
}

export function quiet(content: Content): Markup {
  return markup`<span class="quiet">${content}</span>`
}

export function link(href: string, content: Content): Markup {
  return markup`<a href="${href}">${content}</a>`
}

/** Returns a link that reads like the call `Account("ada")`. */
export function actorLink(actor: ActorAddress): Markup {
  return link(linkToActor(actor), code(`${actor.type}(${JSON.stringify(actor.key)})`))
}

/** Returns a list of named values. Entries without a value are left out. */
export function facts(
  entries: ReadonlyArray<readonly [name: string, value: Content]>,
  style = "facts",
): Markup {
  const given = entries.filter(([, value]) => value !== undefined && value !== false)
  return markup`<dl class="${style}">${given.map(([name, value]) => markup`<div><dt>${name}</dt><dd>${value}</dd></div>`)}</dl>`
}

export function notice(tone: Tone, content: Content): Markup {
  return markup`<p class="notice ${tone}">${content}</p>`
}

/** Returns a short sentence in place of a card's content. */
export function remark(content: Content): Markup {
  return markup`<p class="remark">${content}</p>`
}

/** Returns the placeholder of a view that has nothing to show. `advice` says how content gets there. */
export function emptyState(shape: IconName, headline: string, advice: Content): Markup {
  return markup`<div class="empty">${icon(shape)}<p><strong>${headline}</strong></p><p>${advice}</p></div>`
}

/** Describes an error, with the next step if the error names one. */
export function describeFailure(cause: unknown): Content {
  const message = errorMessageOf(cause)
  return [message, cause instanceof Failure && ` Next: ${cause.next}`]
}

/** Renders a part of a view, or the reason why its data cannot be read. The other parts stay usable. */
export function orFailure(name: string, content: Promise<Content>): Promise<Content> {
  return content.catch((cause: unknown) =>
    notice("warn", [markup`<strong>${name} cannot be read.</strong> `, describeFailure(cause)]),
  )
}

/** Shows a time of this machine's zone. The date is left out if it is today's. */
export function time(timeMs: number): Content {
  const date = new Date(timeMs)
  if (Number.isNaN(date.getTime())) return "–"
  const day = date.toDateString() === new Date().toDateString() ? "" : `${date.toLocaleDateString("sv")} `
  return markup`<time datetime="${date.toISOString()}" title="${date.toISOString()}">${day}${clockTimeOf(timeMs)}</time>`
}

export function clockTimeOf(timeMs: number): string {
  return new Date(timeMs).toTimeString().slice(0, 8)
}

export function formatDuration(ms: number): string {
  if (ms >= 172_800_000) return `${Number((ms / 86_400_000).toPrecision(3))} days`
  if (ms >= 7_200_000) return `${Number((ms / 3_600_000).toPrecision(3))} h`
  if (ms >= 120_000) return `${Number((ms / 60_000).toPrecision(4))} min`
  if (ms >= 999.5) return `${Number((ms / 1000).toPrecision(3))} s`
  return ms >= 0.9995 || ms === 0 ? `${Number(ms.toPrecision(3))} ms` : `${Math.round(ms * 1000)} µs`
}

/** Shows a stack trace. Frames of Node and of dependencies are dimmed. */
export function stackTrace(stack: string): Markup {
  const lines = stack
    .split("\n")
    .map((line) => (/^\s+at .*(node_modules|node:)/.test(line) ? quiet(`${line}\n`) : `${line}\n`))
  return markup`<pre>${lines}</pre>`
}
