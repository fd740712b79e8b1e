import {
  type ActorDefinition,
  type ExecutionRequest,
  type ExecutionResult,
  parseActorRowId,
} from "@lockstep/actor"
import type { CheckpointChanges } from "@lockstep/replication"
import type { HostEvent } from "../reports/host-event.ts"

/** Encoding this much structured state holds up a partition for tens of milliseconds. */
const LARGE_ACTOR_BYTES = 1024 * 1024
const REPORTS_PER_CLASS_MAX = 10

interface LargeActorReporterOptions {
  readonly partition: number
  readonly definitions: ReadonlyMap<string, ActorDefinition>
  readonly hasPrimary: boolean
  /** Keys may be personal data. */
  readonly showsKeys: boolean
  readonly onEvent: (event: HostEvent) => void
}

/** Reports each large actor of a partition once. It looks only at rows that the replica encodes anyway. */
export class LargeActorReporter {
  readonly #options: LargeActorReporterOptions
  /** The reported keys of each class. */
  readonly #reported = new Map<string, ReadonlyArray<string>>()

  constructor(options: LargeActorReporterOptions) {
    this.#options = options
  }

  observeCheckpoint({ rows }: Pick<CheckpointChanges, "rows">): void {
    for (const [id, row] of rows) if (isLarge(row)) this.#report(parseActorRowId(id), row.length)
  }

  observeExecution({ actors }: ExecutionRequest, { rows }: ExecutionResult): void {
    if (!this.#options.hasPrimary) return // the other executors return operations, and not states
    for (const [index, row] of rows.entries()) if (isLarge(row)) this.#report(actors[index], row.length)
  }

  #report(actor: { readonly type: string; readonly key: string } | undefined, bytes: number): void {
    const { partition, definitions, showsKeys, onEvent } = this.#options
    if (actor === undefined || !definitions.has(actor.type)) return
    const { type, key } = actor
    const keys = this.#reported.get(type) ?? []
    if (keys.length >= REPORTS_PER_CLASS_MAX || keys.includes(key)) return
    this.#reported.set(type, [...keys, key])
    const name = showsKeys
      ? `${type}(${JSON.stringify(key)})`
      : `an actor of ${type} (\`traceKeys\` shows its key)`
    const detail = `${name} holds ${bytes} bytes, so storing or loading it delays its whole partition. Divide its data among several actors`
    onEvent({ event: "large-actor", partition, type, ...(showsKeys && { key }), bytes, detail })
  }
}

function isLarge(row: Uint8Array | undefined): row is Uint8Array {
  return row !== undefined && row.length >= LARGE_ACTOR_BYTES
}
