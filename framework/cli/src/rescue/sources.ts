import { statSync } from "node:fs"
import { type Entry, Partition } from "@lockstep/core"
import type { GroupDescriptor } from "@lockstep/nats"
import type { GroupStatusSnapshot, ReplayOrigin, SurveyedPartition } from "@lockstep/operator/readers"
import { Failure } from "@lockstep/operator/text"
import type { Erasure } from "@lockstep/replication"
import { type ErasedFile, erasedFilesIn, readErased, type SnapshotRecord } from "@lockstep/runtime"
import { readArchive } from "../backup/archive.ts"
import { framesIn, recordingIn } from "./recording.ts"

/** The folders and the backup that `--from` names, as far as they concern one group. */
export class RescueSources {
  readonly #group: GroupDescriptor
  readonly #folders: ReadonlyArray<string>
  readonly #archive: string | undefined
  readonly #files: ReadonlyArray<ErasedFile>

  constructor(paths: ReadonlyArray<string>, group: GroupDescriptor) {
    this.#group = group
    this.#folders = paths.filter((path) => statSync(path, { throwIfNoEntry: false })?.isDirectory())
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
      .flatMap(({ erasures }) => erasures?.files ?? [])
      .filter(({ name, bytes }) => !this.#files.some((one) => one.name === name && one.bytes === bytes))
      .map(({ name }) => name)
  }

  async *savedActors(): AsyncGenerator<Erasure> {
    for (const file of this.#files.filter(({ range }) => range === undefined))
      for await (const actor of readErased(file))
        yield { ...actor, isSameBuild: true, isBeforeRestore: !this.#group.logIds.includes(file.logId) }
  }

  /** Yields the copied logs that a restore has replaced since. */
  async *replacedLogs(): AsyncGenerator<ReplayOrigin & { readonly partition: Partition }> {
    const copies = this.#files.filter(({ range, logId }) => range && !this.#group.logIds.includes(logId))
    for (const [logId, { path }] of new Map(copies.map((one) => [one.logId, one])))
      for await (const replaced of framesIn<GroupDescriptor>(path)) {
        const partition = Partition(replaced.logIds.indexOf(logId))
        yield { ...(await this.#backupOf(partition)), partition, replaced, entries: this.#entriesOf(logId) }
        break
      }
  }

  /** Returns undefined if nothing precedes the partition's latest checkpoint. */
  async originOf(surveyed: SurveyedPartition): Promise<ReplayOrigin | undefined> {
    const { partition } = surveyed.log
    const logId = this.#group.logIds[partition] ?? ""
    const firstSeq =
      this.#files.find((one) => one.range && one.logId === logId)?.range?.first ??
      surveyed.survey.logs[partition]?.firstSeq
    const origin =
      (await this.#backupOf(partition)) ??
      this.#folders.map((folder) => recordingIn(folder, surveyed)).find(Boolean) ??
      (firstSeq === 1 ? {} : undefined)
    return origin && { ...origin, entries: this.#entriesOf(logId, origin.entries) }
  }

  #entriesOf(logId: string, recorded?: ReplayOrigin["entries"]): AsyncIterable<ReadonlyArray<Entry>> {
    const copies = this.#files.filter((one) => one.range && one.logId === logId)
    return {
      async *[Symbol.asyncIterator]() {
        yield* recorded ?? []
        for (const { path } of copies)
          for await (const frame of framesIn<GroupDescriptor | Array<Entry>>(path))
            if (Array.isArray(frame)) yield frame
      },
    }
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
