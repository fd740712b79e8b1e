import { existsSync, readFileSync } from "node:fs"
import { join } from "node:path"
import type { Execution, QuarantineStatus, StuckRecord } from "@lockstep/replication"
import type { ReplicaLocation } from "../telemetry/replica-location.ts"
import { fileStemOf } from "./file-names.ts"
import { replaceFileAtomically } from "./synced.ts"

/** The code and the limits under which a call was stuck. */
export interface StuckConditions {
  readonly build: string
  readonly cpuMsMax: number
  readonly heapBytesMax: number
}

export type StoredRecord = Omit<StuckRecord, "isOutdated"> & StuckConditions

/** The facts that the watchdog leaves for a partition's next incarnation. */
export interface StuckFacts {
  /** The executions of a state machine. */
  readonly records: ReadonlyArray<StoredRecord>
  /** See `WatchdogOptions` for this field and the next. */
  readonly skipped: ReadonlyArray<Execution>
  readonly provenFrom?: number | undefined
  /** The methods that the replica refuses, in the modes in which one replica executes a call. */
  readonly quarantine: ReadonlyArray<QuarantineStatus & StuckConditions>
}

const FORMAT = 1
const NO_FACTS: StuckFacts = { records: [], skipped: [], quarantine: [] }

/** The watchdog's file in `dataDir`. It exists only after a call has been stuck. */
export class StuckFile {
  readonly #file: string
  readonly #logId: string
  #facts: StuckFacts

  /** Ignores a file that is damaged or belongs to another log. The watchdog then finds the call again. */
  constructor(dataDir: string, of: ReplicaLocation & { readonly logId: string }) {
    this.#file = join(dataDir, `${fileStemOf(of)}.stuck.json`)
    this.#logId = of.logId
    this.#facts = existsSync(this.#file) ? factsIn(readFileSync(this.#file, "utf8"), of.logId) : NO_FACTS
  }

  get facts(): StuckFacts {
    return this.#facts
  }

  /** The change is durable on return. */
  change(changes: Partial<StuckFacts>): void {
    const facts = { ...this.#facts, ...changes }
    replaceFileAtomically(
      this.#file,
      `${JSON.stringify({ format: FORMAT, logId: this.#logId, ...facts }, null, 2)}\n`,
    )
    this.#facts = facts
  }
}

function factsIn(text: string, logId: string): StuckFacts {
  try {
    const { format, logId: own, records, skipped = [], provenFrom, quarantine } = JSON.parse(text)
    const isValid =
      format === FORMAT &&
      own === logId &&
      records.every(isStoredRecord) &&
      skipped.every((one: Execution) => isCount(one.seq) && isCount(one.index)) &&
      isCount(provenFrom ?? 0) &&
      quarantine.every((one: QuarantineStatus) => isCall(one) && [one.strikes, one.untilMs].every(isCount))
    return isValid ? { records, skipped, provenFrom, quarantine } : NO_FACTS
  } catch {
    return NO_FACTS
  }
}

export function isStoredRecord(one: StoredRecord): boolean {
  return isCall(one) && [one.seq, one.index, one.round, one.provenFrom ?? 0].every(isCount)
}

function isCall({ type, key, member, stack }: StoredRecord | QuarantineStatus): boolean {
  return [type, key, member, stack].every((text) => typeof text === "string")
}

function isCount(value: unknown): boolean {
  return Number.isSafeInteger(value) && Number(value) >= 0
}
