import {
  argumentsOf,
  compensatedRunOf,
  findLetters,
  formatLetterId,
  type FoundLetter,
  type LetterFilter,
  type LetterId,
  matcherOf,
  parseLetterId,
} from "@lockstep/operator/readers"
import { Failure, formatCountOf } from "@lockstep/operator/text"
import type { DeadLetterReport } from "@lockstep/runtime"
import { printStderr } from "../subcommand.ts"
import { requireMessaging, type Target } from "./target.ts"
import { printEscaped } from "../terminal.ts"

interface ListOptions extends LetterFilter {
  readonly ids: ReadonlyArray<string>
  readonly after: string | undefined
  /** 0 means no limit. */
  readonly limit: number
  readonly json: boolean
}

interface SettleOptions extends LetterFilter {
  readonly action: "Retry" | "Drop"
  readonly ids: ReadonlyArray<string>
  readonly all: boolean
  readonly dryRun: boolean
}

const TEXT_LENGTH_MAX = 200
/** Keeps an entry far below the smallest size limit of a log. */
const LETTERS_PER_ENTRY = 1000

/** Lists dead letters by group, partition and number. Letters that are named by their ids are shown in full. */
export async function listDeadLetters(target: Target, options: ListOptions): Promise<void> {
  const { json, limit, ids } = options
  const after = options.after === undefined ? undefined : parseLetterId(options.after, target.selected)
  const letters = ids.length > 0 ? await findNamed(target, options) : findLetters(target, options, after)
  let [count, last] = [0, ""]
  for await (const found of letters) {
    if (count === limit && limit > 0 && ids.length === 0)
      return printStderr(`More dead letters follow. To see them, repeat the command with --after ${last}`)
    if (json) printEscaped(JSON.stringify(jsonOf(found)))
    else
      printEscaped(
        ...(count > 0 ? [""] : []),
        ...linesOf(found, ids.length > 0 ? Number.POSITIVE_INFINITY : TEXT_LENGTH_MAX),
      )
    count++
    last = formatLetterId(found.id)
  }
  if (count === 0 && !json) printEscaped("No dead letters were found.")
}

/** Retries or drops dead letters. It selects them first, so a letter that fails again is not retried twice. */
export async function settleDeadLetters(target: Target, options: SettleOptions): Promise<void> {
  const { action, ids, dryRun } = options
  requireMessaging(target)
  const selected: Array<LetterId> = []
  const unsendable: Array<string> = []
  for await (const { id, letter } of ids.length > 0
    ? await findNamed(target, options)
    : findLetters(target, options))
    if (action === "Retry" && !hasMessage(letter)) unsendable.push(formatLetterId(id))
    else selected.push(id)
  const problem = `these compensations cannot be retried, because their letters hold no call to send: ${unsendable.join(", ")}.`
  if (unsendable.length > 0 && (ids.length > 0 || selected.length === 0))
    throw new Failure(
      "refused",
      `${problem} Nothing was changed.`,
      "undo the step by hand, then drop the dead letter",
    )
  if (unsendable.length > 0) printStderr(`Warning: ${problem}`)
  if (selected.length === 0) return printEscaped("No dead letters were found. Nothing was changed.")
  const verb = action === "Retry" ? (dryRun ? "would retry" : "retried") : dryRun ? "would drop" : "dropped"
  for (const group of target.selected)
    for (const [partition, own] of Map.groupBy(
      selected.filter((id) => id.group === group.name),
      (id) => id.partition,
    )) {
      const numbers = dryRun ? [] : own.map(({ number }) => number)
      for (let start = 0; start < numbers.length; start += LETTERS_PER_ENTRY)
        await group.change(
          { _tag: action, letters: numbers.slice(start, start + LETTERS_PER_ENTRY) },
          partition,
        )
      printEscaped(`${group.name}/${partition}: ${verb} ${formatCountOf(own.length, "dead letter")}`)
    }
  if (dryRun) printEscaped("Nothing was changed, because of --dry-run.")
  else if (action === "Retry")
    printEscaped(`A message that fails again gets a new id. See: lockstep dead-letters${target.flags}`)
}

/** Throws a `Failure` unless all the named letters exist. */
async function findNamed(
  { selected }: Target,
  options: LetterFilter & Pick<ListOptions, "ids">,
): Promise<ReadonlyArray<FoundLetter>> {
  const ids = options.ids
    .flatMap((text) => text.split(",").filter(Boolean))
    .map((text) => parseLetterId(text, selected))
  const found: Array<FoundLetter> = []
  for (const [name, id] of new Map(ids.map((one) => [formatLetterId(one), one]))) {
    const group = selected.find((one) => one.name === id.group)
    const [letter] =
      (await group?.ask(id.partition, { _tag: "DeadLetters", after: id.number - 1 }))?.letters ?? []
    if (letter?.number !== id.number)
      throw new Failure(
        "refused",
        `there is no dead letter ${name}. It may have been retried or dropped, or have got a new name in a split. Nothing was changed.`,
        "lockstep dead-letters",
      )
    found.push({ id, letter })
  }
  const matches = matcherOf(options)
  return found.filter(({ letter }) => matches(letter)).toSorted((a, b) => a.id.number - b.id.number)
}

function linesOf({ id, letter }: FoundLetter, lengthMax: number): ReadonlyArray<string> {
  const { sender, target, kind, code, detail, failedAtMs } = letter
  const shorten = (text: string): string =>
    text.length > lengthMax ? `${text.slice(0, lengthMax).toWellFormed()}…` : text
  const run = compensatedRunOf(letter)
  const note =
    run !== undefined ? "  (compensation)" : kind === "timer" || kind === "recurring" ? "  (timer)" : ""
  return [
    `${formatLetterId(id)}  ${new Date(failedAtMs).toISOString()}${note}`,
    ...(run === undefined ? [] : [`  run        ${run}`]),
    `  from       ${sender.group}:${sender.type}(${shorten(JSON.stringify(sender.key))})`,
    ...(hasMessage(letter)
      ? [
          `  to         ${target.type}(${shorten(JSON.stringify(target.key))}).${target.method}`,
          `  arguments  ${shorten(argumentsOf(letter))}`,
        ]
      : [`  step       ${shorten(target.method)}`]),
    `  error      ${shorten(detail === "" ? code : `${code}: ${detail}`)}`,
    ...(letter.others === undefined ? [] : [`  others     ${letter.others}`]),
  ]
}

function jsonOf({ id, letter }: FoundLetter): object {
  const { number: _, args: encodedArguments, ...fields } = letter
  return {
    id: formatLetterId(id),
    ...fields,
    arguments: argumentsOf(letter),
    encodedArguments,
    run: compensatedRunOf(letter),
  }
}

/** The letter of a compensation that is not a single call only reports its failure. */
function hasMessage(letter: DeadLetterReport): boolean {
  return letter.args !== "" || compensatedRunOf(letter) === undefined
}
