import { once } from "node:events"
import { type OperatorCall, rescueCallsOf, type WriteResult } from "@lockstep/actor"
import { ActorError, encode, Forbidden, InvalidArgument, LockstepError } from "@lockstep/core"
import { errorMessageOf, Failure, formatCount, formatCountOf } from "@lockstep/operator/text"
import { announceTarget } from "../deployment/address.ts"
import { print, printStderr, shutdownSignal } from "../subcommand.ts"
import { printable } from "../terminal.ts"
import type { ActorId, EncodedEntry } from "./entry-spool.ts"
import { type LiveClass, LiveProject, problemOfRefusal, type ProjectFlags } from "./live-project.ts"
import { RowProgress } from "./progress.ts"
import { type CheckOptions, RowCheck } from "./row-check.ts"
import { Spool, type SpooledRow } from "./spool.ts"
import { quoted } from "./value.ts"
import { NAMED_TYPES, splitTypedName } from "./value-text.ts"

interface ImportOptions extends CheckOptions, ProjectFlags {
  readonly dryRun: boolean
}

/** This number of unanswered chunks keeps the replicas busy. More would only delay other callers. */
const CHUNKS_IN_FLIGHT = 4
/** The actors of a chunk whose entries are sent at the same time. Each holds one call in memory. */
const FILLING_ACTORS_MAX = 16
const LINES_SHOWN_MAX = 10

/** Runs `lockstep import`. */
export async function importActors(options: ImportOptions): Promise<void> {
  const untyped = options.types?.find((text) => splitTypedName(text).type === undefined)
  if (untyped !== undefined)
    throw new Failure(
      "usage",
      printable(`--type takes a column and its type, such as zip:text, but is ${quoted(untyped)}.`),
      `use one of the types ${[...NAMED_TYPES.keys()].join(", ")}; for the class, pass --class`,
    )
  await using project = await LiveProject.open(options, "writer")
  announceTarget(project.address)
  using spool = new Spool()
  const check = new RowCheck(project, options, spool)
  const rowCount = await check.run().catch((cause: unknown) => {
    if (!(cause instanceof LockstepError)) throw cause
    throw new Failure(
      "refused",
      `nothing was changed, because a check failed: ${cause.message}`,
      "lockstep status",
    )
  })
  if (options.dryRun)
    return print(`Checked ${formatCountOf(rowCount, "row")}, and found no problem. Nothing was changed.`)
  const { actors, entries } = check.counts
  const writer = new RowWriter(check, spool, options)
  await writer.writeAll()
  const { created, changed, merged, unchanged, kept, intact, refused } = writer.counts
  const parts = Object.entries({
    created,
    changed,
    "partly merged": merged,
    unchanged,
    "not overwritten": kept,
    "not erased": intact,
    refused,
  })
  const summary = parts.filter(([, rows]) => rows > 0).map(([name, rows]) => `${formatCount(rows)} ${name}`)
  const held = entries === 0 ? "" : ` with ${formatCountOf(entries, "entry")}`
  print(`${formatCountOf(actors, "actor")}${held}${actors === 0 ? "" : ": "}${summary.join(", ")}.`)
  if (kept + merged + refused > 0)
    throw new Failure(
      created + changed + merged === 0 ? "refused" : "failed",
      `the import is incomplete for ${formatCountOf(kept + merged + refused, "actor")}.`,
      refused > 0 ? "lockstep inspect shows an actor" : "pass --overwrite to replace their values",
    )
}

/** The second pass of an import. */
class RowWriter {
  readonly counts = { created: 0, changed: 0, merged: 0, unchanged: 0, kept: 0, intact: 0, refused: 0 }
  readonly #targets: ReadonlyArray<LiveClass>
  readonly #progress: RowProgress
  readonly #spool: Spool
  readonly #how: "create" | "overwrite"
  #linesShown = 0

  constructor({ targets, counts }: RowCheck, spool: Spool, { overwrite }: ImportOptions) {
    const total = counts.actors + counts.entries
    this.#targets = targets
    this.#spool = spool
    this.#how = overwrite ? "overwrite" : "create"
    this.#progress = new RowProgress((count) => `Imported ${count} of ${formatCount(total)} rows`)
  }

  async writeAll(): Promise<void> {
    const chunks = this.#spool.chunks()
    const work = async (): Promise<void> => {
      for (const rows of chunks) {
        const isPlain = ([, index]: SpooledRow): boolean => !this.#mayHaveEntries(index)
        const filled = rows.filter((row) => !isPlain(row)).values()
        const fill = async (): Promise<void> => {
          for (const row of filled) await this.#write(row)
        }
        const plain = rows.filter(isPlain).map((row) => this.#write(row))
        await Promise.all([...plain, ...Array.from({ length: FILLING_ACTORS_MAX }, fill)])
        this.#progress.add(rows.length)
      }
    }
    try {
      const interruption = once(shutdownSignal(), "abort").then(() =>
        Promise.reject(new Error("it was interrupted.")),
      )
      await Promise.race([Promise.all(Array.from({ length: CHUNKS_IN_FLIGHT }, work)), interruption])
    } catch (cause) {
      if (cause instanceof Forbidden && this.#progress.count === 0)
        throw new Failure("refused", cause.message, "see docs/operating/security.md")
      const [problem = ""] = errorMessageOf(cause).split(/(?<=\.) (?=[A-Z])/) // the rest advises programs
      throw new Failure(
        "unfinished",
        `the import stopped after ${formatCountOf(this.#progress.count, "row")}, and may have written more. The cause: ${printable(problem)}`,
        "check lockstep status, then run the same command again",
      )
    }
  }

  async #write([line, index, key, bytes, kind]: SpooledRow): Promise<void> {
    const target = this.#targets[index] as LiveClass // the check has listed it
    let problem = "exists with other values"
    try {
      let result =
        kind === "rescued"
          ? await rescue(target, key, bytes)
          : ((await target.send(key, bytes)) as WriteResult) // the call writes
      // An actor that keeps its fields keeps its tables too.
      if (result !== "kept" && result !== "intact" && this.#mayHaveEntries(index))
        result = await this.#writeEntries(target, [index, key], result)
      this.counts[result]++
      if (result === "intact") problem = "is not erased, and keeps its state"
      else if (result !== "kept" && result !== "merged") return
    } catch (cause) {
      if (!(cause instanceof InvalidArgument || cause instanceof ActorError)) throw cause
      this.counts.refused++
      problem = `was refused: ${cause instanceof InvalidArgument ? problemOfRefusal(cause) : String(cause.data)}`
    }
    if (this.#linesShown++ < LINES_SHOWN_MAX)
      printStderr(printable(`Line ${line}: ${target.fields.name} ${quoted(key)} ${problem}.`))
  }

  #mayHaveEntries(index: number): boolean {
    return !this.#spool.entries.isEmpty && this.#targets[index]?.fields.tables.length !== 0
  }

  /** Returns the result of the actor's row and its entries together. */
  async #writeEntries(target: LiveClass, actor: ActorId, ofRow: WriteResult): Promise<WriteResult> {
    const [results, sizes] = [new Set<unknown>([ofRow]), this.#spool.entries.sizesOf(actor)]
    const send = async (entries: ReadonlyArray<EncodedEntry>): Promise<void> => {
      const call: OperatorCall = ["entries", entries, target.fields.version, this.#how, sizes]
      results.add(await target.send(actor[1], encode(call)))
      this.#progress.add(entries.length)
    }
    if (ofRow === "unchanged" && sizes.size > 0 && sizes.values().every((size) => size === 0)) await send([])
    for (const entries of this.#spool.entries.entriesOf(actor, target.partBytesMax)) {
      await send(entries)
      if (results.has("kept") && sizes.size > 0) break
    }
    if (results.has("merged") || (results.has("kept") && (results.has("changed") || ofRow === "created")))
      return "merged"
    return (["kept", "created", "changed"] as const).find((one) => results.has(one)) ?? "unchanged"
  }
}

async function rescue(target: LiveClass, key: string, row: Uint8Array): Promise<"changed" | "intact"> {
  for (const call of rescueCallsOf(row, target.partBytesMax))
    if ((await target.send(key, encode(call))) === "kept") return "intact"
  return "changed"
}
