import {
  argumentsOf,
  compensatedRunOf,
  findLetters,
  formatLetterId,
  type FoundLetter,
  parseLetterId,
} from "@lockstep/operator/readers"
import {
  actorLink,
  badge,
  card,
  code,
  emptyState,
  facts,
  idOf,
  link,
  live,
  orFailure,
  quiet,
  time,
} from "../components.ts"
import type { View } from "../layout.ts"
import { linkTo, linkToRun, type Query } from "../links.ts"
import { type Content, type Markup, markup } from "../markup.ts"
import type { Sources } from "../sources.ts"

const PAGE_LETTERS = 50
const TEXT_LENGTH_MAX = 2000

/** Lists each group's dead letters, oldest first. `?after=` continues a group's list after the letter with that id. */
export async function deadLettersView(sources: Sources, { after }: Query): Promise<View> {
  const all = await sources.groups.get()
  const shown = all.filter(({ group }) => after === undefined || after.startsWith(`${group}/`))
  const cards = await Promise.all(
    shown.map(({ group }) => orFailure(`The dead letters of group ${group}`, cardOf(sources, group, after))),
  )
  const empty = emptyState(
    "letter",
    "No dead letters",
    "A message or timer whose handler fails is kept here, until you retry or drop it.",
  )
  return {
    section: "Dead letters",
    title: "Dead letters",
    lead: "Messages and timers that could not be handled.",
    body: live("letters", cards.every((one) => one === undefined) ? empty : cards),
  }
}

async function cardOf(sources: Sources, group: string, after: string | undefined): Promise<Content> {
  const outboxes = await sources.outboxes(group)
  if (outboxes === undefined) return undefined
  const selected = [outboxes]
  const letters: Array<FoundLetter> = []
  for await (const found of findLetters(
    { selected },
    {},
    after === undefined ? undefined : parseLetterId(after, selected),
  ))
    if (letters.push(found) > PAGE_LETTERS) break
  if (letters.length === 0) return undefined
  const last = letters.length > PAGE_LETTERS ? letters[PAGE_LETTERS - 1] : undefined
  const entries = letters
    .slice(0, PAGE_LETTERS)
    .map((found, index) => entryOf(found, { flags: sources.flags, isOpen: index === 0 }))
  const next =
    last &&
    markup`<p class="foot">More dead letters follow. <a class="button" href="${linkTo("/dead-letters", { after: formatLetterId(last.id) })}">Next</a></p>`
  return card(`Group ${group}`, [entries, next])
}

function entryOf(
  { id, letter }: FoundLetter,
  show: { readonly flags: string; readonly isOpen: boolean },
): Markup {
  const { sender, target, kind, detail, failedAtMs } = letter
  const [name, run] = [formatLetterId(id), compensatedRunOf(letter)]
  // The letter of a compensation that is not a single call holds no message to retry.
  const hasMessage = run === undefined || letter.args !== ""
  const action = hasMessage ? "retry" : "drop"
  const details = facts([
    ["From", actorLink(sender)],
    ["Compensation of", run !== undefined && link(linkToRun(run), code(run))],
    ["To", hasMessage && actorLink(target)],
    ["Arguments", hasMessage && code(shorten(argumentsOf(letter)))],
    ["Error", code(shorten(detail === "" ? letter.code : `${letter.code}: ${detail}`))],
    ["Others like it", letter.others !== undefined && String(letter.others)],
    [`To ${action}`, code(`lockstep dead-letters ${action} ${name}${show.flags}`)],
  ])
  return markup`<details id="${idOf(`letter ${name}`)}" class="entry"${show.isOpen && " open"}><summary><strong>${target.type}.${target.method}</strong> ${badge(letter.code.slice(0, 40), "bad")} ${quiet([`${kind} ${name} · `, time(failedAtMs)])}</summary>${details}</details>`
}

function shorten(text: string): string {
  return text.length > TEXT_LENGTH_MAX ? `${text.slice(0, TEXT_LENGTH_MAX).toWellFormed()}…` : text
}
