import { once } from "node:events"
import { OPERATOR_STATE_BYTES_MAX, rescueCallsOf, type WriteResult } from "@lockstep/actor"
import { ActorError, encode, Forbidden, InvalidArgument, LockstepError } from "@lockstep/core"
import { errorMessageOf, Failure, formatCount, formatCountOf } from "@lockstep/operator/text"
import { announceTarget } from "../deployment/address.ts"
import { print, printStderr, shutdownSignal } from "../subcommand.ts"
import { printable } from "../terminal.ts"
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
  await using project = await LiveProject.open(options)
  announceTarget(project.address)
  using spool = new Spool()
  const check = new RowCheck(project, options)
  const count = await check.run(spool).catch((cause: unknown) => {
    if (!(cause instanceof LockstepError)) throw cause
    throw new Failure(
      "refused",
      `nothing was changed, because a check failed: ${cause.message}`,
      "lockstep status",
    )
  })
  if (options.dryRun)
    return print(`Checked ${formatCountOf(count, "row")}, and found no problem. Nothing was changed.`)
  const writer = new RowWriter(check.targets, count)
  await writer.writeAll(spool)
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
  print(`${formatCountOf(count, "actor")}${count === 0 ? "" : ": "}${summary.join(", ")}.`)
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
  #linesShown = 0

  constructor(targets: ReadonlyArray<LiveClass>, total: number) {
    this.#targets = targets
    this.#progress = new RowProgress((count) => `Imported ${count} of ${formatCount(total)} rows`)
  }

  async writeAll(spool: Spool): Promise<void> {
    const chunks = spool.chunks()
    const work = async (): Promise<void> => {
      for (const rows of chunks) {
        await Promise.all(rows.map((row) => this.#write(row)))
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
      const result =
        kind === "rescued"
          ? await rescue(target, key, bytes)
          : ((await target.send(key, bytes)) as WriteResult) // the call writes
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
}

async function rescue(target: LiveClass, key: string, row: Uint8Array): Promise<"changed" | "intact"> {
  const partBytesMax = Math.min(OPERATOR_STATE_BYTES_MAX, Math.floor(target.entryBytesMax / 2))
  for (const call of rescueCallsOf(row, partBytesMax))
    if ((await target.send(key, encode(call))) === "kept") return "intact"
  return "changed"
}
