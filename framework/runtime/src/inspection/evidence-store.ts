import { readdir, readFile, rename, rm, writeFile } from "node:fs/promises"
import { join } from "node:path"
import { digest, encode } from "@lockstep/core"
import type { ReplicaLocation } from "../telemetry/replica-location.ts"
import { decodeObject, type Evidence } from "../reports/inspection.ts"
import { fileStemOf } from "../storage/file-names.ts"
import { PRIVATE_FILE_MODE } from "../storage/private-files.ts"

export const EVIDENCE_RECORDS_MAX = 16
const FORMAT = 1

/**
 * Keeps one partition's evidence of dissents in memory, and in one file per record if the replica has a data
 * directory. Evidence is a diagnosis: it is not synced, and a failure to write it is ignored.
 */
export class EvidenceStore {
  readonly #dataDir: string | undefined
  readonly #prefix: string
  readonly #logId: string
  /** By file name. */
  readonly #records = new Map<string, Evidence>()
  /** File operations run one after another. The first one loads the records. */
  #work: Promise<unknown> | undefined
  #erasures = 0

  constructor(of: ReplicaLocation & { readonly dataDir: string | undefined; readonly logId: string }) {
    this.#dataDir = of.dataDir
    this.#prefix = `${fileStemOf(of)}.dissent-`
    this.#logId = of.logId
  }

  /** The number of erasures so far. Data that was read before an erasure must not be added after it. */
  get erasures(): number {
    return this.#erasures
  }

  /** Resolves when the changes so far are done. */
  async flush(): Promise<void> {
    await this.#work
  }

  /** Returns the records, oldest first. */
  all(): Promise<ReadonlyArray<Evidence>> {
    return this.#enqueue(async () => this.#sorted().map(([, evidence]) => evidence))
  }

  /** Adds a record, unless one of that position and kind exists. With `replaced`, replaces exactly that record. */
  add(evidence: Evidence, replaced?: Evidence): void {
    const name = `${this.#prefix}${evidence.kind}-${evidence.seq}`
    this.#enqueue(async (dataDir) => {
      if (this.#records.get(name) !== replaced) return
      this.#records.set(name, evidence)
      await this.#evict(dataDir)
      if (dataDir === undefined || !this.#records.has(name)) return
      const file = join(dataDir, name)
      try {
        await writeFile(`${file}.new`, encodeEvidence(this.#logId, evidence), { mode: PRIVATE_FILE_MODE })
        await rename(`${file}.new`, file)
      } finally {
        await rm(`${file}.new`, { force: true })
      }
    }).catch(() => undefined)
  }

  /** Erases all records, including those of other logs. Rejects on a disk error. */
  erase(): Promise<void> {
    this.#erasures++
    return this.#enqueue(async (dataDir) => {
      this.#records.clear()
      if (dataDir !== undefined)
        for (const name of await this.#namesIn(dataDir)) await rm(join(dataDir, name), { force: true })
    })
  }

  #enqueue<Result>(task: (dataDir: string | undefined) => Promise<Result>): Promise<Result> {
    const result = (this.#work ?? this.#load().catch(() => undefined)).then(() => task(this.#dataDir))
    this.#work = result.catch(() => undefined)
    return result
  }

  async #load(): Promise<void> {
    const dataDir = this.#dataDir
    if (dataDir === undefined) return
    for (const name of await this.#namesIn(dataDir)) {
      const { format, logId, evidence, checksum } = decodeObject(await readFile(join(dataDir, name)))
      const isDamaged =
        format === undefined || (checksum !== undefined && checksum !== digest(encode(evidence)))
      if (isDamaged || logId !== this.#logId || name.endsWith(".new")) await rm(join(dataDir, name))
      else if (format === FORMAT) this.#records.set(name, evidence as Evidence) // written by `add`
    }
  }

  /**
   * Drops the record that follows its predecessor most closely. A burst of dissents thus thins itself out, and
   * leaves the start of every earlier incident. Log time makes all replicas choose alike.
   */
  async #evict(dataDir: string | undefined): Promise<void> {
    while (this.#records.size > EVIDENCE_RECORDS_MAX) {
      const sorted = this.#sorted()
      const gaps = sorted.slice(1, -1).map(([, { timeMs }], i) => timeMs - (sorted[i]?.[1].timeMs ?? 0))
      const [name = ""] = sorted[1 + gaps.lastIndexOf(Math.min(...gaps))] ?? []
      this.#records.delete(name)
      if (dataDir !== undefined) await rm(join(dataDir, name), { force: true })
    }
  }

  #sorted(): ReadonlyArray<readonly [string, Evidence]> {
    return [...this.#records].toSorted(([, a], [, b]) => a.seq - b.seq)
  }

  async #namesIn(dataDir: string): Promise<ReadonlyArray<string>> {
    return (await readdir(dataDir)).filter((name) => name.startsWith(this.#prefix))
  }
}

/** Returns the contents of a record's file. */
function encodeEvidence(logId: string, evidence: Evidence): Buffer {
  return encode({ format: FORMAT, logId, evidence, checksum: digest(encode(evidence)) })
}
