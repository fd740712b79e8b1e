import { join } from "node:path"
import type { QuarantineStatus } from "@lockstep/replication"
import type { ReplicaLocation } from "../telemetry/replica-location.ts"
import { isCall, isCount, type StuckConditions } from "./stuck-file.ts"
import { encodeJsonFile, readJsonFile } from "./json-file.ts"
import { replaceFileAtomically } from "./synced.ts"

/** The local quarantine of one replica of a group. */
export interface QuarantineFacts {
  readonly methods: ReadonlyArray<QuarantineStatus & StuckConditions>
  /** Set once work has been stuck that could not be traced to its call. */
  readonly unnamed?: StuckConditions | undefined
  /** The position of the last `Lift` entry that the replica has applied, by the id of its log. */
  readonly lifts: Readonly<Record<string, number>>
}

const FORMAT = 1
const NO_FACTS: QuarantineFacts = { methods: [], lifts: {} }

/** The file of the local quarantine in `dataDir`. It exists only after a stuck call or a `Lift` entry. */
export class QuarantineFile {
  readonly #file: string
  #facts: QuarantineFacts

  /** Ignores a damaged file. The watchdog then finds the call again. */
  constructor(dataDir: string, { group, replica }: Omit<ReplicaLocation, "partition">) {
    this.#file = join(dataDir, `${group}-${replica}.quarantine`)
    this.#facts = this.#read()
  }

  get facts(): QuarantineFacts {
    return this.#facts
  }

  /** The change is durable on return. */
  change(changes: Partial<QuarantineFacts>): void {
    const facts = { ...this.#facts, ...changes }
    replaceFileAtomically(this.#file, encodeJsonFile({ format: FORMAT, ...facts }))
    this.#facts = facts
  }

  #read(): QuarantineFacts {
    try {
      const { format, methods, unnamed, lifts } = Object(readJsonFile(this.#file))
      const isValid =
        format === FORMAT &&
        methods.every((one: QuarantineStatus) => isCall(one) && [one.strikes, one.untilMs].every(isCount)) &&
        Object.values(lifts).every(isCount)
      return isValid ? { methods, unnamed: unnamed ?? undefined, lifts } : NO_FACTS
    } catch {
      return NO_FACTS // missing or damaged
    }
  }
}
