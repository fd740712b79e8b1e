import { convergingFields, lastWrittenFields } from "../../crdt/state.ts"
import type { ClientOptions, Reads, ReplicationMode, Submission } from "../../protocol/mode.ts"
import { LeaderlessClient } from "./client.ts"
import { movesOf } from "./moves.ts"
import { LeaderlessReplica } from "./replica.ts"
import { checkQuorum, hintOf, isOrdered, type LeaderlessOptions, rulesOf, warningOf } from "./rules.ts"

/**
 * An actor lives on n of the group's replicas. One of them coordinates a call: a command is answered when w have it on their disks, a query when r have
 * answered. (DeCandia et al., Dynamo, 2007.) `hint` says in words what the numbers promise.
 *
 * A command that reads before it writes is not atomic: two may run at a time on the same state. Use `stateMachine` for compare-and-set.
 *
 * Throws RangeError for numbers that cannot be met.
 */
export function leaderless<const Options extends LeaderlessOptions>(
  options: Options,
): LeaderlessMode<Options> {
  const rules = rulesOf(options)
  const { n, r, w, sloppy, conflicts } = rules
  const mode: LeaderlessMode = Object.freeze({
    kind: "leaderless",
    clientKey: `leaderless ${n} ${r} ${w} ${sloppy}`,
    rules: { n, r, w, sloppy, conflicts: conflicts.kind, clockErrorMs: conflicts.clockErrorMs },
    hint: hintOf(rules),
    warning: warningOf(rules),
    replicas: n,
    traits: {
      executes: "any",
      decides: "quorum",
      reads: isOrdered(rules) ? ["eventual", "linearizable"] : ["eventual"],
    },
    quorum: n,
    holders: w,
    uses: ["journal", "checkpoints"],
    storage: "copies",
    state: conflicts.kind === "crdt" ? convergingFields : lastWrittenFields,
    tickMs: 50,
    checkReadQuorum: (size, reads) => {
      checkQuorum("r", size, n)
      if (reads === "linearizable" && size < r)
        throw new RangeError(
          `r is ${size}, and linearizable reads ask at least the ${r} of their class. Leave out \`r\` or \`reads\``,
        )
    },
    defaultReads: "eventual",
    lacks: {
      converged: `Its callers learn that ${w} of an actor's ${n} owners have a write, and nothing of the rest. Read with { r: ${n} } to ask them all`,
      ...(!isOrdered(rules) && {
        linearizable: `That needs r + w > n, w > n/2 and no sloppy quorum, and it has n = ${n}, r = ${r}, w = ${w}${sloppy ? ", sloppy" : ""}`,
      }),
    },
    moves: movesOf(rules),
    certificates: () => ({ read: () => undefined, durable: undefined }),
    replica: (init) => new LeaderlessReplica(init, rules),
    client: <Call extends Submission>(init: ClientOptions) => new LeaderlessClient<Call>(init, rules),
  } satisfies LeaderlessMode)
  return mode as LeaderlessMode<Options> // `Linearizable` says what `isOrdered` does
}

/** What `leaderless` makes. */
export interface LeaderlessMode<
  Options extends LeaderlessOptions = LeaderlessOptions,
> extends ReplicationMode {
  /** What its numbers mean, in words: what overlaps, and what survives. */
  readonly hint: string
  readonly traits: {
    readonly executes: "any"
    readonly decides: "quorum"
    readonly reads: ReadonlyArray<"eventual" | Linearizable<Options>>
  }
  checkReadQuorum(r: number, reads?: Reads): void
}

/** Offered where r + w > n, w > n/2, and quorums are not sloppy. Numbers that the compiler does not know are checked when the program runs. */
type Linearizable<Options extends LeaderlessOptions> = Options extends { readonly sloppy: true }
  ? never
  : number extends Options["n" | "r" | "w"]
    ? "linearizable"
    :
          | [...Units<Options["r"]>, ...Units<Options["w"]>]
          | [...Units<Options["w"]>, ...Units<Options["w"]>] extends [...Units<Options["n"]>, 0, ...Array<0>]
      ? "linearizable"
      : never

/** A tuple of this length, up to that of a roster: the compiler adds and compares nothing else. */
type Units<Length, Made extends Array<0> = []> = Made["length"] extends Length | 64
  ? Made
  : Units<Length, [...Made, 0]>
