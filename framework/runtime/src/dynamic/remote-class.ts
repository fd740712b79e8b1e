import { setTimeout as sleep } from "node:timers/promises"
import {
  type ActorDefinition,
  type ActorMethod,
  checkActorKey,
  checkIdempotencyKey,
  defineActor,
  encodeArguments,
  passedDigestOf,
  withIdempotencyKey,
} from "@lockstep/actor"
import {
  type ByteSlice,
  clientClosedError,
  InvalidArgument,
  LockstepError,
  Malformed,
  Overloaded,
} from "@lockstep/core"
import type { Reads, ReplicationMode } from "@lockstep/replication"
import type { GroupClient } from "../client/group-client.ts"
import type { PartitionClient } from "../client/partition-client.ts"
import { CallSession } from "../client/session.ts"
import { checkReadConsistency, defaultReadConsistencyOf, replicationModeOf } from "../classes/hosting.ts"
import type { ApiClass, JsonSchema } from "../description/api.ts"
import { declarationOf, declareActor } from "../description/declaration.ts"
import { isAny } from "../description/schema/forms.ts"
import { declaredResultOf } from "./result.ts"

/** Options for {@link DynamicClient.call}. */
export interface CallOptions {
  /** Identifies a command, so that it can be repeated safely. Queries ignore it. */
  readonly idempotencyKey?: string | undefined
  /** The consistency of a query: one of the class's `mode.reads`. Default: that of the mode. */
  readonly reads?: Reads | undefined
  /** The `session` of an earlier call, through any client. This call then sees at least what that call saw. */
  readonly session?: string | undefined
  /** The W3C trace context of the call's parent. It needs no OpenTelemetry SDK. An invalid one is ignored. */
  readonly traceparent?: string | undefined
}

/** The result of {@link DynamicClient.call}. */
export interface CallResult {
  /** The method's result, without the fields that its `returns` does not declare. `toJson` gives its JSON form. */
  readonly result: unknown
  /** The token for the caller's next call. Empty if no mode in use needs one. */
  readonly session: string
}

/**
 * A call's session token is malformed.
 *
 * Effect: Nothing was executed.
 *
 * Remedy: Pass the token of an earlier call unchanged, or none.
 */
export class InvalidSession extends InvalidArgument {}

/** For each error of a call that was sent, the function that returns the caller's next token. */
export const SESSIONS_AFTER = new WeakMap<LockstepError, () => string>()

const SESSION_LENGTH_MAX = 16 * 1024
/** How long a call waits for the replica in use to receive the writes of the call's token. */
const SESSION_WAIT_MS = 2000
const SESSION_WAITERS_MAX = 1024
const NO_SESSION = new CallSession("")

/** Sends the calls to one described class. */
export class RemoteClass {
  readonly definition: ActorDefinition
  readonly mode: ReplicationMode
  readonly client: GroupClient
  /** The methods by name, each with a `returns` that drops what its description does not declare. */
  readonly members: ReadonlyMap<string, ActorMethod>
  readonly #partitions: Array<PartitionClient | undefined> = []
  #waiters = 0

  /** Throws DefinitionError if the class has a mode that this version of Lockstep lacks. */
  constructor(api: ApiClass, client: GroupClient) {
    const actorClass = declareActor(declarationOf(api))
    this.definition = defineActor(actorClass)
    this.mode = replicationModeOf(actorClass)
    this.client = client
    const results = new Map(api.methods.map(({ name, result }) => [name, result]))
    this.members = new Map(
      Array.from(this.definition.members, ([name, member]) => [
        name,
        withResult(member, results.get(name) ?? {}),
      ]),
    )
  }

  /** Throws InvalidArgument, or rejects with the errors of a call. */
  call(
    key: string,
    member: ActorMethod,
    args: ReadonlyArray<unknown>,
    options: CallOptions,
  ): Promise<CallResult> {
    const { definition, client, mode } = this
    checkActorKey(definition.type, key)
    const [bytes, reads] = [
      encodeCall(member, args, options.idempotencyKey),
      this.#readsOf(member, options.reads),
    ]
    const [sender, { routesRevision }] = [this.#senderOf(key), client]
    const { session: text = "" } = options
    const session = text === "" ? NO_SESSION : readSession(member, text, () => new CallSession(text))
    const parts = session.partsOf(client.group)
    const part = parts?.get(sender.partition)
    const isAdopted = part === undefined || readSession(member, text, () => sender.adopt(part))
    const nextSession = (): string => {
      const owner = routesRevision === client.routesRevision ? sender : this.#senderOf(key)
      const own = isAdopted || sender.adopt(part) ? owner.session : undefined
      return own === undefined ? text : session.with(client.group, owner.partition, own)
    }
    const send = (consistency: Reads | undefined): Promise<CallResult> =>
      sender.invoke({ definition, member, key }, bytes, consistency).then(
        (result) => ({ result, session: nextSession() }),
        (cause: unknown) => {
          if (cause instanceof LockstepError) SESSIONS_AFTER.set(cause, nextSession)
          throw cause
        },
      )
    const isCovered = isAdopted && !client.hasUnknownChild(sender.partition, parts)
    if (isCovered) return send(reads)
    // A command or a linearizable query sees every write, whatever the token says.
    if (mode.traits.reads.includes("linearizable")) return send(reads && "linearizable")
    return isAdopted ? send(reads) : this.#adopt(sender, part).then(() => send(reads))
  }

  #senderOf(key: string): PartitionClient {
    const partition = this.client.partitionOf({ type: this.definition.type, key })
    return (this.#partitions[partition] ??= this.client.partitionClientOf(this.mode, partition))
  }

  #readsOf({ kind, target }: ActorMethod, reads: Reads | undefined): Reads | undefined {
    const { mode, definition } = this
    try {
      if (reads !== undefined) checkReadConsistency(reads, definition.actorClass, mode)
    } catch (cause) {
      if (!(cause instanceof TypeError)) throw cause
      throw new InvalidArgument(target, cause.message.replace(/\.$/, ""))
    }
    return kind === "command" ? undefined : (reads ?? defaultReadConsistencyOf(mode))
  }

  /** Waits until the replica in use has the writes of a token. Other calls do not wait with this one. */
  async #adopt(sender: PartitionClient, part: Uint8Array): Promise<void> {
    if (this.#waiters >= SESSION_WAITERS_MAX)
      throw new Overloaded(
        `${this.#waiters} calls to ${this.definition.type} already wait for the writes of their session tokens`,
      )
    this.#waiters++
    try {
      const untilMs = performance.now() + SESSION_WAIT_MS
      for (let pauseMs = 1; performance.now() < untilMs; pauseMs = Math.min(2 * pauseMs, 50)) {
        sender.compare()
        await sleep(pauseMs)
        if (sender.isClosed) throw clientClosedError()
        if (sender.adopt(part)) return
      }
    } finally {
      this.#waiters--
    }
    throw new Overloaded(
      `The nearest replica of ${this.definition.type} does not have the writes that the session token names`,
      "The call was not sent; retry later. If the error persists while all replicas are connected, the token is damaged or its writes are lost, so call without it",
    )
  }
}

function withResult(member: ActorMethod, schema: JsonSchema): ActorMethod {
  if (isAny(schema)) return member
  const validate = async (result: unknown): Promise<{ value: unknown }> => ({
    value: await declaredResultOf(member.target, schema, result),
  })
  return { ...member, returns: { "~standard": { version: 1, vendor: "lockstep", validate } } }
}

function encodeCall(
  member: ActorMethod,
  args: ReadonlyArray<unknown>,
  idempotencyKey: string | undefined,
): ByteSlice {
  const isKeyed = idempotencyKey !== undefined && member.kind === "command"
  const passed = isKeyed ? passedDigestOf(member, args) : undefined
  const bytes = encodeArguments(member, args) as ByteSlice // the schemas of a declared class are synchronous
  if (idempotencyKey !== undefined) checkIdempotencyKey(member.target, idempotencyKey)
  return isKeyed ? withIdempotencyKey(member, bytes, idempotencyKey, passed) : bytes
}

function readSession<Result>({ target }: ActorMethod, text: string, read: () => Result): Result {
  try {
    if (text.length <= SESSION_LENGTH_MAX) return read()
  } catch (cause) {
    if (!(cause instanceof Malformed)) throw cause
  }
  throw new InvalidSession(
    target,
    "the session token is invalid; pass the token of an earlier call unchanged, or none",
  )
}
