import { type ActorClass, type ActorClient, actorMethods, define } from "@lockstep/actor"
import { clientClosed, type Diverged, type NoQuorum, type OutcomeUnknown } from "@lockstep/core"
import type { GroupDescriptor } from "@lockstep/nats"
import {
  CLIENT_LIMITS,
  type ClientCounts,
  type ReadQuorumOf,
  type Reads,
  type ReadsOf,
  type ReplicationMode,
} from "@lockstep/replication"
import type { AgreedMode } from "./contract-watch.ts"
import {
  checkConverged,
  checkHostedReads,
  checkReadQuorum,
  checkReads,
  checkTogether,
  defaultReads,
  hostable,
  modeNotHosted,
} from "../group/hosting.ts"
import { retry } from "./retry.ts"
import type { Request } from "./waiting.ts"

/** How the calls of one actor's client are made. */
export interface ActorOptions<Allowed extends Reads = Reads, Quorum extends number = number> {
  /** What its queries may miss, of what its mode has. Default: nothing, where the mode can promise that; with `leaderless`, what r replicas lack. */
  readonly reads?: Allowed
  /** With `leaderless`: how many of the actor's n replicas a call reads. With fewer than its class says, it may miss acknowledged writes. */
  readonly r?: Quorum
  /**
   * Names one command, such as by an order's number, so that it can be called again from another process: the same method with the same arguments under the same
   * key is executed once, and every caller gets the first answer. The actor remembers that for a day, and the last 1,000 keys at most. 1 to 255 characters.
   * Queries ask anew.
   */
  readonly idempotencyKey?: string
}

/** A connection to one replica group. */
export interface Client extends AsyncDisposable {
  readonly group: GroupDescriptor
  /**
   * The client of one actor, typed from its class. Costs nothing on the network; the actor is created on first use.
   *
   * Throws InvalidArgument for a key that is none (also an idempotency key), DefinitionError for a class that this group cannot host, TypeError for `reads` or `r` that its mode
   * does not have, and RangeError for an `r` that cannot be met. Where the class says its mode itself (`static readonly mode`), options that it lacks do not compile.
   */
  actor<Instance extends object, Way = unknown>(
    actorClass: ActorClass<Instance> & { readonly mode?: Way },
    key: string,
    options?: ActorOptions<ReadsOf<Way>, ReadQuorumOf<Way>>,
  ): ActorClient<Instance>
  /**
   * Waits again for a command that ended undecided, under its own number: it is never executed twice. Rejects like the
   * call itself would. What the call returns is not known to an error: say it, as in `client.retry<number>(error)`.
   */
  retry<Result = unknown>(error: NoQuorum | OutcomeUnknown | Diverged): Promise<NoInfer<Result>>
  // said twice: of overloads the compiler compares no type parameters, so a stand-in that returns anything is still a Client
  retry<Result = unknown>(error: NoQuorum | OutcomeUnknown | Diverged): Promise<NoInfer<Result>>
  /**
   * What this client has written and seen, as a text for a header or a cookie. Whoever connects with it (`connect({ session })`) sees no less, whichever replica answers. It
   * grows with each answer: read it after the last one. Where no answer can be old, it is empty; so it is with `leaderless`, where the quorums say what is seen.
   */
  readonly session: string
  /**
   * Resolves when all replicas have what this client has written and seen by now: at once, where answers cannot be old. Rejects with NotConverged after `deadlineMs` (default:
   * 10 000), such as while a site is cut off; and with TypeError for `leaderless` classes, whose callers cannot know.
   */
  converged(options?: { readonly deadlineMs?: number }): Promise<void>
  /** What the votes were, since the start. */
  readonly counts: ClientCounts
  /** Ends what waits with an error and disconnects. What is called afterwards is rejected: it is not executed. */
  close(): Promise<void>
}

/** Who makes a client's calls. */
interface Caller {
  readonly group: GroupDescriptor
  /** How this actor is called. */
  readonly callTo: (
    target: { readonly type: string; readonly key: string },
    mode: ReplicationMode,
  ) => (...request: Request) => Promise<unknown>
  /** The mode that the replicas state, for a caller with this one. */
  readonly agreedMode?: (own: ReplicationMode) => AgreedMode
  readonly counts: () => ClientCounts
  readonly session: () => string
  readonly converged: (deadlineMs: number) => Promise<void>
  readonly close: () => Promise<void>
}

/** The client of a group, wherever that is. `first`: a class that the group hosts, where one is known. */
export function clientWith(caller: Caller, first?: ActorClass): Client {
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
      const definition = define(actorClass)
      const mode = hostable(actorClass, group)
      if (first !== undefined) checkTogether(actorClass, first)
      const agreed = caller.agreedMode?.(mode)
      if (agreed !== undefined && agreed.kind !== mode.kind)
        throw modeNotHosted(definition, { group: group.group, kind: agreed.kind })
      latest = actorClass
      if (reads !== undefined) checkReads(reads, actorClass, mode)
      if (reads !== undefined && agreed !== undefined) checkHostedReads(reads, actorClass, agreed.reads)
      if (r !== undefined) checkReadQuorum(r, reads, actorClass, mode)
      const call = callTo({ type: definition.type, key }, mode)
      // where one replica executes, queries go another way than commands
      const seen = mode.traits.executes === "all" ? undefined : (reads ?? defaultReads(mode))
      const methods = actorMethods(
        definition,
        key,
        (callee, args) =>
          isClosed
            ? Promise.reject(clientClosed())
            : call(callee, args, callee.member.kind === "query" ? seen : undefined, r),
        idempotencyKey,
      )
      return methods as unknown as ActorClient<Instance> // define() checked that these are the methods
    },
    async retry(error) {
      if (isClosed) throw error
      return retry(error)
    },
    get session() {
      return caller.session()
    },
    async converged({ deadlineMs = CLIENT_LIMITS.deadlineMs } = {}) {
      if (latest !== undefined) checkConverged(latest, group)
      return caller.converged(deadlineMs)
    },
    get counts() {
      return counts()
    },
    close: end,
    [Symbol.asyncDispose]: end,
  }
}
