import {
  type ActorDefinition,
  type ExecutionRequest,
  type ExecutionResult,
  parseActorRowId,
  rowContentsOf,
} from "@lockstep/actor"
import { unlessMalformed } from "@lockstep/core"
import { type CheckpointChanges, exportedFieldsOf, storedDocumentOf } from "@lockstep/replication"
import { DECODED_BYTES_MAX } from "../inspection/actor-snapshot.ts"
import { encodeField } from "../inspection/field-snapshot.ts"
import type { HostEvent } from "../reports/host-event.ts"

/** Encoding this much structured state holds up a partition for tens of milliseconds. */
const LARGE_ACTOR_BYTES = 1024 * 1024
const REPORTS_PER_CLASS_MAX = 10

interface LargeActorReporterOptions {
  readonly partition: number
  readonly definitions: ReadonlyMap<string, ActorDefinition>
  readonly hasPrimary: boolean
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
    for (const [id, row] of rows) if (isLarge(row)) this.#report(parseActorRowId(id), row)
  }

  observeExecution({ actors }: ExecutionRequest, { rows }: ExecutionResult): void {
    if (!this.#options.hasPrimary) return // the other executors return operations, and not states
    for (const [index, row] of rows.entries()) if (isLarge(row)) this.#report(actors[index], row)
  }

  #report(actor: { readonly type: string; readonly key: string } | undefined, row: Uint8Array): void {
    const { partition, definitions, onEvent } = this.#options
    const mode = actor && definitions.get(actor.type)?.mode
    if (actor === undefined || mode === undefined) return
    const [{ type, key }, bytes] = [actor, row.length]
    const keys = this.#reported.get(type) ?? []
    if (keys.length >= REPORTS_PER_CLASS_MAX || keys.includes(key)) return
    this.#reported.set(type, [...keys, key])
    const detail = `${type}(${JSON.stringify(key)}) holds ${bytes} bytes, so storing or loading it delays its whole partition. ${adviceOn(row, mode)} (docs/guides/modelling-data.md)`
    onEvent({ event: "large-actor", partition, type, key, bytes, detail })
  }
}

function adviceOn(row: Uint8Array, { kind, traits }: ActorDefinition["mode"]): string {
  const largest = row.length > DECODED_BYTES_MAX ? undefined : unlessMalformed(() => largestPartOf(row, kind))
  const finding =
    largest &&
    `Its largest part is ${largest.field === undefined ? "its idempotency keys" : `the field \`${largest.field}\``}, with ${largest.bytes} bytes. `
  const remedy =
    traits.executes === "any"
      ? "Keep a collection that changes in an ORMap, and divide one that grows among several actors"
      : largest !== undefined && largest.field === undefined
        ? "Return smaller results from the commands that are called with such keys"
        : "Keep a collection that grows in a Table"
  return `${finding ?? ""}${remedy}`
}

/** Without a `field`, the part is the idempotency keys. It decodes without the class, so it runs no user code. */
function largestPartOf(
  row: Uint8Array,
  mode: string,
): { readonly field?: string; readonly bytes: number } | undefined {
  const document = storedDocumentOf(mode, row)
  const contents =
    document === undefined ? rowContentsOf(row) : { fields: Object.fromEntries(exportedFieldsOf(document)) }
  if ("frozen" in contents) return undefined
  const fields = Object.entries(contents.fields).map(([name, value]) => ({
    field: name.slice(0, 200),
    bytes: encodeField(value).length,
  }))
  const keys = { bytes: fields.reduce((rest, { bytes }) => rest - bytes, row.length) }
  return (document === undefined ? [...fields, keys] : fields).toSorted((a, b) => b.bytes - a.bytes)[0]
}

function isLarge(row: Uint8Array | undefined): row is Uint8Array {
  return row !== undefined && row.length >= LARGE_ACTOR_BYTES
}
