import { mkdirSync, readdirSync, rmSync, statSync } from "node:fs"
import { join } from "node:path"
import { digest } from "@lockstep/core"
import { errorMessageOf, Failure } from "@lockstep/operator/text"
import { print, printStderr } from "../subcommand.ts"
import {
  type ArchiveRecord,
  type ArchiveSummary,
  describeArchive,
  looksLikeArchive,
  sendArchive,
  verifyArchive,
  writeArchive,
} from "./archive.ts"

/** The place to which a backup goes. */
export interface Destination {
  readonly write: (records: AsyncIterable<ArchiveRecord>) => Promise<void>
  /** Follows `write`, once the channels flow again. Rejects unless the backup is good. */
  readonly finish: () => Promise<ArchiveSummary>
}

export interface DestinationOptions {
  readonly file: string | undefined
  readonly to: string | undefined
  readonly keep: number | undefined
  readonly groups: ReadonlyArray<string>
  readonly timeoutMs: number
}

/** A partial file that has not grown for this long belongs to a backup that was killed. */
const ABANDONED_AFTER_MS = 24 * 3_600_000
const SELECTION_LENGTH_MAX = 100

/** Returns the destination that the flags name. `project` is the manifest's group. Throws a `Failure`. */
export async function openDestination(project: string, options: DestinationOptions): Promise<Destination> {
  const { file, to, keep } = options
  const next = "run lockstep backup FILE, lockstep backup -, or lockstep backup --to FOLDER --keep 7"
  if (keep !== undefined && (to === undefined || keep < 1))
    throw new Failure("usage", "--keep needs --to, and a number from 1.", next)
  if (to !== undefined && file === undefined) return openFolder(to, prefixOf(project, options.groups), keep)
  if (to !== undefined || file === undefined)
    throw new Failure("usage", "a backup needs either a file or --to.", next)
  return file === "-" ? openStandardOutput(options.timeoutMs) : openFile(file)
}

/** Only an earlier backup or an empty file is replaced, so that a slip of the hand destroys nothing else. */
async function openFile(file: string): Promise<Destination> {
  const found = statSync(file, { throwIfNoEntry: false })
  if (found !== undefined && !(found.isFile() && (found.size === 0 || (await looksLikeArchive(file)))))
    throw new Failure(
      "refused",
      `${file} exists and is not a Lockstep backup. Nothing was written.`,
      found.isDirectory() ? "name a new file, or a folder with --to" : "name a new file",
    )
  return {
    write: (records) => writeArchive(file, records),
    async finish() {
      const summary = await verifyArchive(file)
      print(`${file}: ${describeArchive(summary)}`)
      return summary
    },
  }
}

/** Each selection of groups has names of its own, so that its archives never displace those of another. */
function prefixOf(project: string, groups: ReadonlyArray<string>): string {
  const selection = [...new Set(groups)]
    .toSorted()
    .map((group) => `.${group}`)
    .join("")
  return `${project}${selection.length > SELECTION_LENGTH_MAX ? `.${digest(selection).slice(0, 16)}` : selection}-`
}

async function openFolder(folder: string, prefix: string, keep: number | undefined): Promise<Destination> {
  try {
    mkdirSync(folder, { recursive: true, mode: 0o700 })
  } catch (cause) {
    throw new Failure(
      "refused",
      `${folder} cannot be created: ${errorMessageOf(cause)}. Nothing was written.`,
      "name a folder that you may write to",
    )
  }
  const newest = `${prefix}${new Date().toISOString().replaceAll(/[-:]|\.\d+/g, "")}.backup`
  const { write, finish } = await openFile(join(folder, newest))
  return {
    write,
    async finish() {
      const summary = await finish()
      if (keep !== undefined)
        await prune(folder, { prefix, newest, keep }).catch((cause: unknown) =>
          printStderr(`Warning: older backups remain in ${folder}: ${errorMessageOf(cause)}`),
        )
      return summary
    },
  }
}

/** `newest` stays whatever its name says, because a clock may have been set back. */
async function prune(
  folder: string,
  { prefix, newest, keep }: { readonly prefix: string; readonly newest: string; readonly keep: number },
): Promise<void> {
  const names = readdirSync(folder, { withFileTypes: true }).flatMap((one) =>
    one.isFile() && one.name.startsWith(prefix) && one.name !== newest ? one.name : [],
  )
  let kept = 1
  for (const name of names.toSorted().toReversed()) {
    const [file, match] = [
      join(folder, name),
      /^\d{8}T\d{6}Z\.backup(\.[\da-f]{8}\.partial)?$/.exec(name.slice(prefix.length)),
    ]
    if (match === null) continue
    const isObsolete =
      match[1] === undefined
        ? (await looksLikeArchive(file)) && ++kept > keep
        : statSync(file).mtimeMs < Date.now() - ABANDONED_AFTER_MS
    if (!isObsolete) continue
    rmSync(file, { force: true })
    printStderr(`Removed ${file}`)
  }
}

function openStandardOutput(timeoutMs: number): Destination {
  const { stdout, stderr } = process
  if (stdout.isTTY)
    throw new Failure(
      "usage",
      "an archive cannot be written to a terminal.",
      "pipe the output to a program, or name a file",
    )
  const write = stdout.write.bind(stdout)
  // The project's modules may print.
  stdout.write = stderr.write.bind(stderr)
  let isBegun = false
  const send = (bytes: Uint8Array): Promise<void> =>
    new Promise((resolve, reject) => {
      const fail = (problem: string): void =>
        reject(
          new Failure(
            "failed",
            `the archive is incomplete: ${problem}.`,
            "check the disk or the program that takes it, discard its copy, then run the same command again",
          ),
        )
      // Messages wait for as long as the copy takes.
      const timer = setTimeout(() => fail(`its reader has stalled for ${timeoutMs / 1000} s`), timeoutMs)
      isBegun = true
      write(bytes, (error) => {
        clearTimeout(timer)
        if (error) fail(error.message)
        else resolve()
      })
    })
  const sent = Promise.withResolvers<ArchiveSummary>()
  return {
    write: (records) =>
      sendArchive(records, send).then(sent.resolve, (cause: unknown) => {
        if (!isBegun || !(cause instanceof Failure)) throw cause
        throw new Failure(
          cause.kind,
          cause.message.replace("Nothing was written.", "The output is incomplete."),
          cause.next,
        )
      }),
    async finish() {
      printStderr(`Sent ${describeArchive(await sent.promise)}`)
      return sent.promise
    },
  }
}
