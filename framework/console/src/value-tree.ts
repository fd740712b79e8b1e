import { inspect } from "node:util"
import { OpaqueValue } from "@lockstep/core"
import { formatCount } from "@lockstep/operator/text"
import { shownValueOf } from "@lockstep/runtime/dynamic"
import { quiet } from "./components.ts"
import { type Content, type Markup, markup } from "./markup.ts"

const ITEMS_MAX = 200
const NODES_MAX = 3000
const TEXT_LENGTH_MAX = 2000
/** A container of at most this many characters, and without nested containers, takes one line. */
const LINE_LENGTH_MAX = 48
const OPEN_DEPTH_MAX = 2
const OPEN_ITEMS_MAX = 20

interface Container {
  readonly name: string
  readonly brackets: readonly [open: string, close: string]
  readonly entries: ReadonlyArray<readonly [label: string, value: unknown]>
}

/** Shows a value in JavaScript's notation, as a tree whose branches fold. */
export function valueTree(value: unknown, nodesMax = NODES_MAX): Markup {
  return markup`<div class="tree">${nodeOf(["", value], 0, { nodes: nodesMax })}</div>`
}

/** Like {@link valueTree}, for a value in the JSON form. */
export function jsonTree(json: unknown, nodesMax = NODES_MAX): Markup {
  return valueTree(shownValueOf(json), nodesMax)
}

/** Shows an actor's fields, one below the other. */
export function fieldsTree(fields: Readonly<Record<string, unknown>>): Markup {
  const entries = Object.entries(fields).map(([name, json]) => [labelOf(name), shownValueOf(json)] as const)
  return markup`<div class="tree">${listOf(entries, 0, { nodes: NODES_MAX })}</div>`
}

function nodeOf(
  [label, value]: Container["entries"][number],
  depth: number,
  budget: { nodes: number },
): Content {
  const container = containerOf(value)
  if (container === undefined) return [label, leafOf(value)]
  const { name, brackets, entries } = container
  if (fitsLine(entries)) {
    const items = entries.map(([key, item], i) => [i > 0 && ", ", key, leafOf(item)])
    const space = entries.length > 0 && brackets[0] === "{" && " "
    return [
      label,
      name !== "Array" && name !== "Object" && quiet(`${name} `),
      brackets[0],
      space,
      items,
      space,
      brackets[1],
    ]
  }
  const isOpen = depth < OPEN_DEPTH_MAX && entries.length <= OPEN_ITEMS_MAX
  return markup`<details${isOpen && " open"}><summary>${label}${quiet(`${name}(${formatCount(entries.length)})`)}</summary>${listOf(entries, depth + 1, budget)}</details>`
}

function listOf(entries: Container["entries"], depth: number, budget: { nodes: number }): Markup {
  const shown = entries.slice(0, Math.min(ITEMS_MAX, Math.max(0, budget.nodes)))
  budget.nodes -= shown.length
  const rest = entries.length - shown.length
  const items = shown.map((entry) => markup`<li>${nodeOf(entry, depth, budget)}</li>`)
  return markup`<ul>${items}${rest > 0 && markup`<li>${quiet(`… ${formatCount(rest)} more`)}</li>`}</ul>`
}

function fitsLine(entries: Container["entries"]): boolean {
  if (entries.length > LINE_LENGTH_MAX || entries.some(([, item]) => isContainer(item))) return false
  return entries.map(([label, item]) => label + textOf(item)).join(", ").length <= LINE_LENGTH_MAX
}

function isContainer(value: unknown): value is object {
  return (
    typeof value === "object" &&
    value !== null &&
    !(value instanceof Date || value instanceof Uint8Array || value instanceof OpaqueValue)
  )
}

function containerOf(value: unknown): Container | undefined {
  if (!isContainer(value)) return undefined
  if (Array.isArray(value))
    return { name: "Array", brackets: ["[", "]"], entries: value.map((item) => ["", item]) }
  const brackets = ["{", "}"] as const
  if (value instanceof Set) return { name: "Set", brackets, entries: Array.from(value, (item) => ["", item]) }
  if (value instanceof Map)
    return {
      name: "Map",
      brackets,
      entries: Array.from(value, ([key, item]) => [`${textOf(key)} => `, item]),
    }
  return {
    name: "Object",
    brackets,
    entries: Object.entries(value).map(([key, item]) => [labelOf(key), item]),
  }
}

function labelOf(key: string): string {
  return `${/^[A-Za-z_$][\w$]*$/.test(key) ? key : textOf(key)}: `
}

function leafOf(value: unknown): Markup {
  return markup`<span class="${typeof value === "string" ? "string" : "literal"}">${textOf(value)}</span>`
}

function textOf(value: unknown): string {
  const text =
    typeof value === "string"
      ? JSON.stringify(value)
      : inspect(value, { depth: 8, breakLength: Number.POSITIVE_INFINITY, compact: true })
  const rest = text.length - TEXT_LENGTH_MAX
  return rest > 0
    ? `${text.slice(0, TEXT_LENGTH_MAX).toWellFormed()}… ${formatCount(rest)} more characters`
    : text
}
