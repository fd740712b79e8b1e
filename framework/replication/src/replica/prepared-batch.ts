import {
  type ActorToExecute,
  type ActorDefinition,
  type ExecutionRequest,
  type ExecutionResult,
  KEYS_METHOD,
} from "@lockstep/actor"
import {
  type Batch,
  ByteWriter,
  ClientId,
  decodeEnvelope,
  Malformed,
  type OpenSessionEntry,
  SessionId,
  commandTraceOf,
  writeRefusedOutcome,
  unlessMalformed,
} from "@lockstep/core"
import type { ChangedRow } from "../storage/changed-row.ts"
import { actorRowIdPrefix } from "../storage/row.ts"

/**
 * A batch prepared for execution. `actors` lists the actors that the batch calls, without duplicates. Each
 * command refers to its actor by an index into `actors`.
 */
export interface PreparedBatch {
  readonly batch: Batch
  readonly actors: ReadonlyArray<BatchActorRef>
  readonly commands: ExecutionRequest["commands"]
}

export interface BatchActorRef {
  readonly type: string
  readonly key: string
  /**
   * The actor's row id in a checkpoint. Built once and shared, because V8 caches a string's hash for later
   * lookups.
   */
  readonly id: string
}

/** A placeholder for batches whose content is never read. */
export const EMPTY_BATCH: Batch = {
  _tag: "Batch",
  client: ClientId("none"),
  session: SessionId(0),
  number: 0,
  settledBelow: 0,
  traces: [],
  methods: [],
  commands: [],
}

/** Resolves the actors and methods of a batch's commands. Throws Malformed for an invalid method index. */
export function prepareBatchForExecution(batch: Batch): PreparedBatch {
  const indexes = new Map<string, number>()
  const actors: Array<BatchActorRef> = []
  const ids = batch.methods.map(({ type }) => actorRowIdPrefix(type))
  const commands = batch.commands.map((command) => {
    const { method, key, args } = command
    const named = batch.methods[method]
    if (named === undefined) throw new Malformed("a command has an invalid method index")
    const { type, member } = named
    const id = `${ids[method]}${key}`
    let actor = indexes.get(id)
    if (actor === undefined) {
      actor = actors.push({ type, key, id }) - 1
      indexes.set(id, actor)
    }
    return { actor, member, args, trace: commandTraceOf(batch, command) }
  })
  return { batch, actors, commands }
}

/** One execution reads no further actor beyond this size, because a batch of small calls can name many large ones. */
const READ_BYTES_MAX = 16 * 1024 * 1024

/** Returns the first actors of a batch with their rows. The executor postpones the commands from the first other one on. */
export function readActorRows(
  actors: PreparedBatch["actors"],
  read: (id: string) => Uint8Array | undefined,
): ReadonlyArray<ActorToExecute> {
  const loaded: Array<ActorToExecute> = []
  let bytes = 0
  for (const { type, key, id } of actors) {
    if (bytes >= READ_BYTES_MAX) break
    const row = read(id)
    bytes += row?.length ?? 0
    loaded.push({ type, key, id, row })
  }
  return loaded
}

/** Pairs an execution's result rows with their actors, omits the actors that did not change, and adds the pages. */
export function collectChangedRows(
  actors: PreparedBatch["actors"],
  { rows, pages }: Pick<ExecutionResult, "rows" | "pages">,
): ReadonlyArray<ChangedRow> {
  const changed: Array<ChangedRow> = []
  for (const [i, { type, key, id }] of actors.entries()) {
    const bytes = rows[i]
    if (bytes !== undefined) changed.push({ type, key, id, bytes })
  }
  return pages === undefined ? changed : changed.concat(pages)
}

/** Whether every call in the batch is a query. */
export function hasOnlyQueries(batch: Batch, definitions: ReadonlyMap<string, ActorDefinition>): boolean {
  return batch.methods.every(
    ({ type, member }) =>
      member === KEYS_METHOD.name || definitions.get(type)?.members.get(member)?.kind === "query",
  )
}

/** Whether any call in the batch is to an asynchronous method, which may run for long. */
export function hasAsynchronousCall(
  batch: Batch,
  definitions: ReadonlyMap<string, ActorDefinition>,
): boolean {
  return batch.methods.some(
    ({ type, member }) => definitions.get(type)?.members.get(member)?.isAsynchronous === true,
  )
}

/**
 * Decodes a client's request: either a request to open a session, or a batch of commands. Returns undefined
 * if the bytes are anything else, or if the request names a client other than `client`.
 */
export function decodeClientEnvelope(
  client: string,
  bytes: Uint8Array,
): OpenSessionEntry | Batch | undefined {
  const envelope = unlessMalformed(() => decodeEnvelope(bytes))
  if (envelope?._tag !== "Opening" && envelope?._tag !== "Batch") return undefined
  return envelope.client === client ? envelope : undefined
}

/** Returns a unique key for a batch or a session opening. */
export function batchKeyOf(batch: {
  readonly client: string
  readonly session: number
  readonly number: number
}): string {
  return `${batch.client}/${batch.session}/${batch.number}`
}

/**
 * Encodes a "refused" outcome for every command of a batch. Used if the batch's session has expired, or if
 * its command sequence numbers overlap those of another batch.
 */
export function encodeRefusedOutcomes(batch: Batch, found: "Expired" | "Overlapping"): Buffer {
  const [reason, detail] =
    found === "Expired"
      ? ([
          "SessionExpired",
          "the replica has discarded this client's session or the cached result of this call, so an earlier execution cannot be ruled out",
        ] as const)
      : ([
          "NumberReused",
          "the client already used these command sequence numbers for different commands",
        ] as const)
  writer.reset()
  for (let i = 0; i < batch.commands.length; i++) writeRefusedOutcome(writer, reason, detail)
  return writer.take()
}

const writer = new ByteWriter(4096)
