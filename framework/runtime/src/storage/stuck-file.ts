import { join } from "node:path"
import type { Execution, QuarantineStatus, StuckRecord } from "@lockstep/replication"
import type { ReplicaLocation } from "../telemetry/replica-location.ts"
import { fileStemOf } from "./file-names.ts"
import { encodeJsonFile, readJsonFile } from "./json-file.ts"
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
  /** The execution of the last `Abstain`. */
  readonly abstention?: Execution | undefined
  /** See `WatchdogOptions` for the remaining fields. */
  readonly skipped: ReadonlyArray<Execution>
  readonly provenFrom?: number | undefined
  readonly writers?: ReadonlyArray<string> | undefined
}

const FORMAT = 1
/** An abstention is stored as the record of a build with this name. */
const ABSTENTION = {
  build: "(abstention)",
  type: "",
  key: "",
  member: "",
  round: 0,
  cause: "time",
  stack: "",
}
const NO_FACTS: StuckFacts = { records: [], skipped: [] }

/** The watchdog's file in `dataDir`. It exists only after a call has been stuck, or the replica has stopped. */
export class StuckFile {
  readonly #file: string
  readonly #logId: string
  #facts: StuckFacts

  /** Ignores a file that is damaged or belongs to another log. The watchdog then finds the call again. */
  constructor(dataDir: string, of: ReplicaLocation & { readonly logId: string }) {
    this.#file = join(dataDir, `${fileStemOf(of)}.stuck.json`)
    this.#logId = of.logId
    this.#facts = factsIn(readJsonFile(this.#file), of.logId)
  }

  get facts(): StuckFacts {
    return this.#facts
  }

  /** The change is durable on return. */
  change(changes: Partial<StuckFacts>): void {
    const facts = { ...this.#facts, ...changes }
    const { abstention, ...rest } = facts
    const records = [...facts.records, ...(abstention ? [{ ...ABSTENTION, ...abstention }] : [])]
    const stored = { format: FORMAT, logId: this.#logId, ...rest, records }
    replaceFileAtomically(this.#file, encodeJsonFile(stored))
    this.#facts = facts
  }
}

function factsIn(fields: object | undefined, logId: string): StuckFacts {
  try {
    const { format, logId: own, records, skipped = [], provenFrom, writers } = Object(fields)
    const isValid =
      format === FORMAT &&
      own === logId &&
      records.every(isStoredRecord) &&
      skipped.every((one: Execution) => isCount(one.seq) && isCount(one.index)) &&
      isProof({ provenFrom, writers })
    if (!isValid) return NO_FACTS
    const abstention = records.find(({ build }: StoredRecord) => build === ABSTENTION.build)
    const others = records.filter((one: StoredRecord) => one !== abstention)
    return { records: others, abstention, skipped, provenFrom, writers }
  } catch {
    return NO_FACTS
  }
}

export function isStoredRecord(one: StoredRecord): boolean {
  return isCall(one) && [one.seq, one.index, one.round].every(isCount) && isProof(one)
}

function isProof({ provenFrom = 0, writers = [] }: Pick<StuckFacts, "provenFrom" | "writers">): boolean {
  return isCount(provenFrom) && writers.every((one) => typeof one === "string")
}

export function isCall({ type, key, member, stack }: StoredRecord | QuarantineStatus): boolean {
  return [type, key, member, stack].every((text) => typeof text === "string")
}

export function isCount(value: unknown): boolean {
  return Number.isSafeInteger(value) && Number(value) >= 0
}
