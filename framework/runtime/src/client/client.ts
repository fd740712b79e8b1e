import { type ActorClass, type ActorClient, createClientMethods, defineActor } from "@lockstep/actor"
import { clientClosedError, type Diverged, type NoQuorum, type OutcomeUnknown } from "@lockstep/core"
import type { GroupDescriptor } from "@lockstep/nats"
import {
  DEFAULT_CLIENT_LIMITS,
  type ClientCounts,
  type ReadQuorumOf,
  type Reads,
  type ReadsOf,
  type ReplicationMode,
} from "@lockstep/replication"
import type { AgreedReplicationMode } from "./contract-watch.ts"
import {
  checkModeCanAwaitConvergence,
  checkGroupSupportsReadConsistency,
  checkReadQuorum,
  checkReadConsistency,
  checkCompatibleModes,
  defaultReadConsistencyOf,
  validatedReplicationModeOf,
  replicationModeMismatchError,
} from "../group/hosting.ts"
import { retry } from "./retry.ts"
import type { CallRequest } from "./pending-call.ts"

/** Options for {@link Client.actor}. They apply to every call made through the returned object. */
export interface ActorOptions<Allowed extends Reads = Reads, Quorum extends number = number> {
  /**
   * Consistency of queries. Must be a level that the class's mode supports. Default: `"linearizable"`, or
   * `"eventual"` with `multiMaster` and `leaderless`.
   */
  readonly reads?: Allowed
  /**
   * For `leaderless` classes: the read quorum, which is the number of the actor's replicas that a call reads
   * from. With a smaller quorum than the class's `r` setting, a call may miss acknowledged writes. Default:
   * the class's `r` setting.
   */
  readonly r?: Quorum
  /**
   * Identifies one command, for example by an order number, so that it can be repeated safely, even from
   * another process. Calls with the same key, method and arguments execute once, and all receive the first
   * result. An actor remembers its last 1,000 keys, for up to a day. Must be 1 to 255 characters. Queries
   * ignore the key.
   */
  readonly idempotencyKey?: string
}

/** A connection to one replica group. */
export interface Client extends AsyncDisposable {
  /** The group's configuration. */
  readonly group: GroupDescriptor
  /**
   * Returns a typed proxy for one actor. Sends no message: the actor is created on first use.
   *
   * Throws InvalidArgument for an invalid key or idempotency key, DefinitionError if this group cannot host
   * the class, TypeError if its mode does not support `reads` or `r`, and RangeError if `r` is out of range.
   * If the class declares `static readonly mode`, unsupported options are compile errors.
   */
  actor<Instance extends object, ClassMode = unknown>(
    actorClass: ActorClass<Instance> & { readonly mode?: ClassMode },
    key: string,
    options?: ActorOptions<ReadsOf<ClassMode>, ReadQuorumOf<ClassMode>>,
  ): ActorClient<Instance>
  /**
   * Resumes a command that failed with an unknown outcome, and returns its result. Unlike a new call, a retry
   * keeps the command's identity, so replicas that have recorded the command do not apply it again. The
   * method itself may run again, depending on the mode:
   *
   * - `stateMachine`: the command is executed at most once.
   * - `primaryBackup`: if the command was lost in a failover, the new primary runs it.
   * - `multiMaster`: the command runs only if it is certain that no replica has recorded it, or if its
   *   session has been evicted from the session table.
   * - `leaderless`: a partial write is completed on w replicas. The method may run again at another
   *   coordinator, but only one run counts.
   *
   * So outside `stateMachine`, external side effects can repeat. Every run has the same `context.id`: pass it
   * to other systems so that they can deduplicate.
   *
   * Rejects with the same kinds of error as the original call, or with `error` itself if the client is
   * closed. Pass the result type explicitly, as in `client.retry<number>(error)`.
   */
  retry<Result = unknown>(error: NoQuorum | OutcomeUnknown | Diverged): Promise<NoInfer<Result>>
  // Declared twice on purpose. TypeScript does not compare the type parameters of overloads, so a test double
  // with any return type still satisfies `Client`.
  retry<Result = unknown>(error: NoQuorum | OutcomeUnknown | Diverged): Promise<NoInfer<Result>>
  /**
   * A token that represents everything this client has written and read, suitable for a header or cookie.
   * Another client created with `connect({ session })` sees state that is at least as recent, on any replica.
   * The token changes with each reply, so read it after the last call. The token is empty in modes that never
   * return stale results. It is also empty in `leaderless` mode, in which the read and write quorums
   * determine what a client sees.
   */
  readonly session: string
  /**
   * Resolves when all replicas have everything this client has written and read so far. Resolves immediately
   * in modes that never return stale results. Rejects with NotConverged after `deadlineMs` (default: 10,000),
   * for example while a site is cut off. Rejects with TypeError for `leaderless` classes, whose clients
   * cannot observe convergence.
   */
  converged(options?: { readonly deadlineMs?: number }): Promise<void>
  /** Counters for this client's calls and the replicas' votes since it connected. */
  readonly counts: ClientCounts
  /** Rejects all pending calls and disconnects. Later calls are rejected without being executed. */
  close(): Promise<void>
}

/** The transport behind a {@link Client}: a NATS connection or an in-memory group. */
interface ClientBackend {
  readonly group: GroupDescriptor
  /** Returns the function that sends calls to one actor. */
  readonly callTo: (
    target: { readonly type: string; readonly key: string },
    mode: ReplicationMode,
  ) => (...request: CallRequest) => Promise<unknown>
  /**
   * Returns the replication mode that the group's replicas report, or undefined if too few have reported it.
   * `own` is the mode of the caller's class, which determines how many reports are needed.
   */
  readonly agreedMode?: (own: ReplicationMode) => AgreedReplicationMode
  readonly counts: () => ClientCounts
  readonly session: () => string
  readonly converged: (deadlineMs: number) => Promise<void>
  readonly close: () => Promise<void>
}

/**
 * Builds the public {@link Client} on top of a backend. `first` is a class that the group is known to host;
 * other classes must have a compatible mode.
 */
export function createClient(caller: ClientBackend, first?: ActorClass): Client {
  const { group, callTo, counts, close } = caller
  let latest = first
  let isClosed = false
  const end = (): Promise<void> => {
    isClosed = true
    return close()
  }
  return {
    group,
    actor<Instance extends object>(
      actorClass: ActorClass<Instance>,
      key: string,
      { reads, r, idempotencyKey }: ActorOptions = {},
    ): ActorClient<Instance> {
      const definition = defineActor(actorClass)
      const mode = validatedReplicationModeOf(actorClass, group)
      if (first !== undefined) checkCompatibleModes(actorClass, first)
      const agreed = caller.agreedMode?.(mode)
      if (agreed !== undefined && agreed.kind !== mode.kind)
        throw replicationModeMismatchError(definition, { group: group.group, kind: agreed.kind })
      latest = actorClass
      if (reads !== undefined) checkReadConsistency(reads, actorClass, mode)
      if (reads !== undefined && agreed !== undefined)
        checkGroupSupportsReadConsistency(reads, actorClass, agreed.reads)
      if (r !== undefined) checkReadQuorum(r, reads, actorClass, mode)
      const call = callTo({ type: definition.type, key }, mode)
      // Only modes that execute on a single replica route queries differently from commands.
      const queryReads =
        mode.traits.executes === "all" ? undefined : (reads ?? defaultReadConsistencyOf(mode))
      const methods = createClientMethods(
        definition,
        key,
        (callee, args) =>
          isClosed
            ? Promise.reject(clientClosedError())
            : call(callee, args, callee.member.kind === "query" ? queryReads : undefined, r),
        idempotencyKey,
      )
      return methods as unknown as ActorClient<Instance> // define() validated these methods
    },
    async retry(error) {
      if (isClosed) throw error
      return retry(error)
    },
    get session() {
      return caller.session()
    },
    async converged({ deadlineMs = DEFAULT_CLIENT_LIMITS.deadlineMs } = {}) {
      if (latest !== undefined) checkModeCanAwaitConvergence(latest, group)
      return caller.converged(deadlineMs)
    },
    get counts() {
      return counts()
    },
    close: end,
    [Symbol.asyncDispose]: end,
  }
}
