import {
  ACTOR_ROW_PREFIX,
  FIRST_TABLE_ID,
  isDeletedRow,
  isTombstone,
  OPERATOR_STATE_BYTES_MAX,
  OUTBOX_CLASS,
  parseActorRowId,
  rowContentsOf,
} from "@lockstep/actor"
import { InvalidArgument, PAGE_TYPE, parsePageKey, tablesIn } from "@lockstep/core"
import { checkUnblocked } from "@lockstep/operator/readers"
import { errorMessageOf, Failure, formatCountOf } from "@lockstep/operator/text"
import { decodeBucket, exportedFieldsOf, modeFromRules, storedDocumentOf } from "@lockstep/replication"
import { SnapshotFailed } from "@lockstep/runtime"
import { type ArchiveRecord, readArchive, verifyArchive } from "../backup/archive.ts"
import { readLiveGroup } from "../backup/live-group.ts"
import { checkNames } from "../deployment/replica-selection.ts"
import { printStderr } from "../subcommand.ts"
import { printable } from "../terminal.ts"
import { ClassFields } from "./class-fields.ts"
import { LiveProject, type ProjectFlags } from "./live-project.ts"
import { PageSpool } from "./page-spool.ts"
import { RowProgress } from "./progress.ts"
import { migratedFields } from "./table-migration.ts"
import { type Fields, quoted } from "./value.ts"

export interface SnapshotFlags extends ProjectFlags {
  readonly from: string | undefined
  readonly migrate: boolean
  readonly without: ReadonlyArray<string>
}

export interface SnapshotActor {
  readonly type: string
  readonly key: string
  /** Undefined in a mode that merges. */
  readonly version: number | undefined
  /** A table among them can be read until the next chunk is requested. */
  readonly fields: Fields
}

/** The actors to read. Default: all, also those of classes that were removed. */
export interface Selection {
  readonly classes?: ReadonlyArray<string> | undefined
  readonly keys?: ReadonlySet<string> | undefined
  readonly isForImport?: boolean
}

const CHUNK_ACTORS = 1000
const CHUNK_BYTES = 1024 * 1024

/** The verified state of a project's actors, from its running groups or from an archive. */
export class Snapshot implements AsyncDisposable {
  readonly classNames: ReadonlyArray<string>
  /** The classes of the groups that `read` has reached. */
  readonly classes = new Map<string, ClassFields>()
  readonly #source: LiveProject | string
  readonly #without: ReadonlyArray<string>
  /** The number of actors that each warning concerns, and the key of the first. */
  readonly #warnings = new Map<string, { count: number; readonly key: string }>()
  readonly #advice: string
  #migrator: LiveProject | undefined

  static async open(flags: SnapshotFlags): Promise<Snapshot> {
    if (flags.from === undefined) {
      const project = await LiveProject.open(flags, "operator")
      return new Snapshot(project, project.classNames, flags)
    }
    if (flags.migrate)
      throw new Failure("usage", "--migrate needs running replicas.", "leave it out; an import migrates too")
    const { groups } = await verifyArchive(flags.from)
    return new Snapshot(
      flags.from,
      groups.flatMap(({ shapes }) => shapes.map(({ type }) => type)),
      flags,
    )
  }

  private constructor(source: LiveProject | string, classNames: ReadonlyArray<string>, flags: SnapshotFlags) {
    this.#source = source
    this.#migrator = flags.migrate && source instanceof LiveProject ? source : undefined
    this.#advice = !flags.migrate && source instanceof LiveProject ? " (see --migrate)" : ""
    this.#without = flags.without
    this.classNames = classNames
  }

  /** Yields the actors in chunks of bounded size, in no order. Prints its progress and its warnings. */
  async *read(selection: Selection): AsyncGenerator<ReadonlyArray<SnapshotActor>> {
    const progress = new RowProgress((count) => `Actors read so far: ${count}`)
    let [chunk, size]: [Array<SnapshotActor>, number] = [[], 0]
    using pages = new PageSpool()
    for await (const actors of this.#actors(selection, pages)) {
      for (const [actor, bytes] of actors) {
        size += bytes
        if (selection.isForImport === true && bytes > OPERATOR_STATE_BYTES_MAX)
          this.#warn(`may be too large for an import into ${actor.type}`, actor.key)
        if (chunk.push(actor) < CHUNK_ACTORS && size < CHUNK_BYTES) continue
        yield await this.#migrated(chunk)
        progress.add(chunk.length)
        ;[chunk, size] = [[], 0]
      }
    }
    yield await this.#migrated(chunk)
    for (const [text, { count, key }] of this.#warnings)
      printStderr(printable(`Warning: ${text}: ${formatCountOf(count, "actor")}, such as ${quoted(key)}.`))
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#source instanceof LiveProject) await this.#source[Symbol.asyncDispose]()
  }

  /** Yields each actor with the size of its row. Those with pages come last, once all pages have arrived. */
  async *#actors(
    selection: Selection,
    pages: PageSpool,
  ): AsyncGenerator<Iterable<readonly [SnapshotActor, number]>> {
    const isSelected = ({ type, key }: Pick<SnapshotActor, "type" | "key">): boolean =>
      selection.classes?.includes(type) !== false && selection.keys?.has(key) !== false
    let mode = ""
    for await (const record of this.#records(selection)) {
      if (record._tag === "Group") {
        mode = record.mode
        for (const shape of record.shapes) this.classes.set(shape.type, new ClassFields(shape, mode))
      }
      if (record._tag !== "Bucket") continue
      yield decodeBucket(record.bytes, record.index)
        .entries()
        .flatMap(([id, row]) => {
          const name = id.startsWith(ACTOR_ROW_PREFIX) ? parseActorRowId(id) : undefined
          if (name === undefined || name.type === OUTBOX_CLASS.type) return []
          if (name.type === PAGE_TYPE) {
            const page = parsePageKey(name.key)
            if (page.tree >= FIRST_TABLE_ID && isSelected(page)) pages.addPage(name.key, row)
            return []
          }
          const actor = isSelected(name) ? this.#actorOf(name, mode, row) : undefined
          if (actor === undefined) return []
          if (tablesIn(actor.fields).every(([, { contents }]) => contents.tree === undefined))
            return [[actor, row.length] as const]
          pages.addActor(name, row)
          return []
        })
    }
    yield pages.actors().flatMap(([name, row]) => {
      const stored = rowContentsOf(row)
      if (!("fields" in stored)) return []
      for (const [, table] of tablesIn(stored.fields)) table.binding = pages.bindingOf(name)
      return [[{ ...name, ...stored }, row.length] as const]
    })
  }

  async *#records({ classes }: Selection): AsyncGenerator<ArchiveRecord> {
    const source = this.#source
    if (typeof source === "string") return void (yield* readArchive(source))
    const { api, connection, timeoutMs } = source
    checkNames("--without", this.#without, [...new Set(api.groups.flatMap(({ replicas }) => replicas))])
    const isKnown = classes?.every((name) => this.classNames.includes(name)) === true
    if (!isKnown) source.checkDescribed()
    for (const [group, hosted] of Map.groupBy(api.classes, (one) => one.group)) {
      if (isKnown && !hosted.some(({ name }) => classes.includes(name))) continue
      await checkUnblocked(connection, "snapshot", { groups: [group] })
      const strictest = hosted.reduce((most, one) => (one.mode.quorum > most.mode.quorum ? one : most))
      try {
        const mode = modeFromRules(strictest.mode)
        if (mode === undefined) throw new SnapshotFailed(`its mode ${strictest.mode.kind} is not built in`)
        yield* readLiveGroup({ connection, group, mode, timeoutMs }, this.#without)
      } catch (cause) {
        if (!(cause instanceof SnapshotFailed)) throw cause
        const next = "check lockstep status, then run the same command again"
        throw new Failure("failed", `group ${group} cannot be read: ${cause.message}.`, next)
      }
    }
  }

  #actorOf(
    { type, key }: Pick<SnapshotActor, "type" | "key">,
    mode: string,
    row: Uint8Array,
  ): SnapshotActor | undefined {
    const document = storedDocumentOf(mode, row)
    if (document !== undefined) {
      const fields = {
        ...this.classes.get(type)?.unwritten,
        ...Object.fromEntries(exportedFieldsOf(document)),
      }
      return document.hasContent ? { type, key, version: undefined, fields } : undefined
    }
    if (isDeletedRow(row) || isTombstone(row)) return undefined
    const contents = rowContentsOf(row)
    if ("fields" in contents) return { type, key, version: contents.version, fields: contents.fields }
    this.#warn(`left out of ${type}, because the state could not be stored (see lockstep rescue)`, key)
    return undefined
  }

  /** A stored actor is migrated only when a call needs it. Migrating a copy runs user code on the replicas. */
  async #migrated(chunk: ReadonlyArray<SnapshotActor>): Promise<ReadonlyArray<SnapshotActor>> {
    const isOld = ({ type, version = Infinity }: SnapshotActor): boolean =>
      version < (this.classes.get(type)?.version ?? 0)
    if (!chunk.some(isOld)) return chunk
    return await Promise.all(chunk.map(async (actor) => (isOld(actor) ? this.#migrate(actor) : actor)))
  }

  async #migrate(actor: SnapshotActor): Promise<SnapshotActor> {
    const { type, key, version = 0 } = actor
    try {
      const api = this.#migrator?.find(type)
      const live = api && (await this.#migrator?.open(api))
      const fields = live && (await migratedFields(live, { ...actor, version }))
      if (fields !== undefined) return { type, key, version: api?.version, fields }
    } catch (cause) {
      if (!(cause instanceof InvalidArgument) && this.#migrator !== undefined) {
        this.#migrator = undefined
        printStderr(`Warning: the replicas cannot migrate: ${errorMessageOf(cause)}`)
      }
    }
    this.#warn(`not migrated from version ${version} of ${type}${this.#advice}`, key)
    return actor
  }

  #warn(text: string, key: string): void {
    const warning = this.#warnings.get(text) ?? { count: 0, key }
    warning.count++
    this.#warnings.set(text, warning)
  }
}
