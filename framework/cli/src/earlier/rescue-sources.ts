import { existsSync, statSync } from "node:fs"
import { type Entry, Partition } from "@lockstep/core"
import type { GroupDescriptor } from "@lockstep/nats"
import type { ReplayOrigin, SurveyedPartition } from "@lockstep/operator/earlier"
import type { GroupStatusSnapshot } from "@lockstep/operator/readers"
import { Failure } from "@lockstep/operator/text"
import { type Erasure, firstPositionOf } from "@lockstep/replication"
import { type ErasedFile, erasedFilesIn, readErased, type SnapshotRecord } from "@lockstep/runtime"
import { readArchive } from "../backup/archive.ts"
import { printStderr } from "../subcommand.ts"
import { printable } from "../terminal.ts"
import { recordingIn } from "./recording.ts"

type CopyRecord = GroupDescriptor | Array<Entry>

/** The folders and the backup that `--from` names, as far as they concern one group. */
export class RescueSources {
  /** Replays of parents fill this, and those of their children empty it. */
  readonly #children: NonNullable<ReplayOrigin["children"]> = new Map()
  readonly #group: GroupDescriptor
  readonly #folders: ReadonlyArray<string>
  readonly #archive: string | undefined
  readonly #files: ReadonlyArray<ErasedFile>
  readonly #damaged = new Set<string>()

  constructor(paths: ReadonlyArray<string>, group: GroupDescriptor) {
    this.#group = group
    const absent = paths.find((path) => !existsSync(path))
    if (absent !== undefined) throw new Failure("refused", `${absent} does not exist.`, "correct --from")
    this.#folders = paths.filter((path) => statSync(path).isDirectory())
    const archives = paths.filter((path) => !this.#folders.includes(path))
    if (archives.length > 1)
      throw new Failure(
        "refused",
        "--from names several files.",
        "pass one backup, and the folder of any other files",
      )
    this.#archive = archives[0]
    this.#files = this.#folders
      .flatMap((folder) => erasedFilesIn(folder, group.group))
      .toSorted((a, b) => (a.range?.first ?? 0) - (b.range?.first ?? 0))
  }

  get hasFolder(): boolean {
    return this.#folders.length > 0
  }

  /** Names the replicas' files of which no folder has a current copy. Any of them may have a later erasure. */
  missingFiles({ replicas }: GroupStatusSnapshot): ReadonlyArray<string> {
    return replicas
      .flatMap(({ erasedFiles = [] }) => erasedFiles)
      .filter(({ name, bytes }) => !this.#files.some((one) => one.name === name && one.bytes === bytes))
      .map(({ name }) => name)
  }

  async *savedActors(): AsyncGenerator<Erasure> {
    for (const file of this.#files.filter(({ range }) => range === undefined))
      for await (const actor of readErased<Erasure>(file, this.#onDamaged))
        yield { ...actor, isSameBuild: true, isBeforeRestore: !this.#group.logIds.includes(file.logId) }
  }

  /** Yields the copied logs that a restore has replaced since. */
  async *replacedLogs(): AsyncGenerator<ReplayOrigin & { readonly partition: Partition }> {
    const copies = this.#files.filter(({ range, logId }) => range && !this.#group.logIds.includes(logId))
    const seen = new Set<string>()
    for (const file of copies) {
      const { logId } = file
      await using records = readErased<CopyRecord>(file, this.#onDamaged)
      const replaced: CopyRecord | undefined = (await records.next()).value
      if (replaced === undefined || Array.isArray(replaced) || seen.has(logId)) continue
      seen.add(logId)
      const partition = Partition(replaced.logIds.indexOf(logId))
      yield {
        ...(await this.#backupOf(partition)),
        children: this.#children,
        partition,
        replaced,
        entries: this.#entriesOf(logId),
      }
    }
  }

  /** Returns undefined if nothing precedes the partition's latest checkpoint. */
  async originOf(surveyed: SurveyedPartition): Promise<ReplayOrigin | undefined> {
    const { partition } = surveyed.log
    const logId = this.#group.logIds[partition] ?? ""
    const firstSeq =
      this.#files.find((one) => one.range && one.logId === logId)?.range?.first ??
      surveyed.survey.logs[partition]?.firstSeq
    const recordings = this.#folders.flatMap((folder) => recordingIn(folder, surveyed.log) ?? [])
    const origin =
      (await this.#backupOf(partition)) ??
      recordings[0] ??
      (firstSeq === 1 || firstSeq === firstPositionOf(partition) ? {} : undefined)
    return origin && { ...origin, children: this.#children, entries: this.#entriesOf(logId, recordings) }
  }

  #entriesOf(
    logId: string,
    recordings: ReadonlyArray<ReplayOrigin> = [],
  ): AsyncIterable<ReadonlyArray<Entry>> {
    const copies = this.#files.filter((one) => one.range && one.logId === logId)
    const onDamaged = this.#onDamaged
    return {
      async *[Symbol.asyncIterator]() {
        for (const { entries = [] } of recordings) yield* entries
        for (const file of copies)
          for await (const record of readErased<CopyRecord>(file, onDamaged))
            if (Array.isArray(record)) yield record
      },
    }
  }

  readonly #onDamaged = (path: string): void => {
    if (!this.#damaged.has(path)) printStderr(printable(`Warning: the damaged lines of ${path} are skipped.`))
    this.#damaged.add(path)
  }

  async #backupOf(partition: Partition): Promise<ReplayOrigin | undefined> {
    await using records = this.#snapshotOf(partition)
    return (await records.next()).done ? undefined : { snapshot: this.#snapshotOf(partition) }
  }

  async *#snapshotOf(wanted: Partition): AsyncGenerator<SnapshotRecord> {
    let [group, partition] = ["", -1]
    for await (const record of this.#archive === undefined ? [] : readArchive(this.#archive)) {
      if (record._tag === "Partition") partition = record.partition
      if (record._tag === "Group") group = record.group
      else if (group === this.#group.group && partition === wanted) yield record
    }
  }
}
