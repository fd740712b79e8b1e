import { type ActorClass, defineActors } from "@lockstep/actor"
import { type Build, invariant, type Partition, ReplicaId } from "@lockstep/core"
import { type Connection, type GroupDescriptor, openLogTail, type LogTail } from "@lockstep/nats"
import { BuildGate, type BuildGateInput, type BuildGateStatus } from "@lockstep/replication"
import { quorumSizesOf } from "../group/hosting.ts"
import { voteSenderOf } from "../transport/subjects.ts"
import { allowTelemetryInCommands } from "../telemetry/traces/in-commands.ts"
import { CheckpointTransfers } from "../transport/transfers.ts"

/**
 * Actor classes to be checked before an upgrade, with the build that a production replica would compute for
 * them on this JavaScript engine.
 */
export interface CandidateBuild {
  readonly actors: ReadonlyArray<ActorClass>
  readonly build: Build
}

/**
 * Computes the production build of `actors`. `name` is the same as the `build` option of `host()`. Rejects
 * with DefinitionError.
 */
export async function candidateBuildOf(
  actors: ReadonlyArray<ActorClass>,
  name?: string,
): Promise<CandidateBuild> {
  const { describeBuild } = await import("../build/build.ts") // slow to load, and clients never need it
  return { actors, build: describeBuild(defineActors(actors), { determinism: "guarded", name }) }
}

/** The replica name under which an operator may fetch checkpoints. */
const GATE_REPLICA_ID = ReplicaId("gate")
const TICK_MS = 250

/**
 * I/O shell for one partition's upgrade gate, which replays the log with a candidate build and compares the
 * results with the current build's. Needs an operator's permissions, and holds all actors in memory.
 */
export class UpgradeGateHost implements Disposable {
  readonly #gate: BuildGate
  readonly #tail: LogTail
  readonly #transfers: CheckpointTransfers
  readonly #stops: ReadonlyArray<() => void>
  #failure: { readonly cause: unknown } | undefined

  /**
   * `from` is a log position at or before the last certified checkpoint. If `stated` (the voters' current
   * build) is given, the gate runs it for comparison instead of collecting votes.
   */
  constructor(
    connection: Connection,
    { actors, build }: CandidateBuild,
    of: {
      readonly group: GroupDescriptor
      readonly partition: Partition
      readonly from: number
      readonly stated: CandidateBuild | undefined
    },
  ) {
    allowTelemetryInCommands()
    const { partition, from, stated } = of
    const { group, rosters, logIds } = of.group
    const [roster, logId] = [rosters[partition], logIds[partition]]
    invariant(
      roster !== undefined && logId !== undefined,
      "the upgrade gate's partition must exist in the group",
    )
    const place = { group, partition, replica: GATE_REPLICA_ID }
    const { quorum: votes, holders } = quorumSizesOf(actors, of.group)
    const callers = of.group.authority === undefined ? "anonymous" : "named"
    this.#gate = new BuildGate(
      { ...place, roster, logId, build, callers, definitions: defineActors(actors), determinism: "guarded" },
      { votes, holders, from, stated: stated && defineActors(stated.actors) },
    )
    this.#transfers = new CheckpointTransfers(connection, place, undefined, (peer, answer) =>
      this.#step({ _tag: "Answer", from: peer, answer }),
    )
    const timer = setInterval(() => this.#step({ _tag: "Tick" }), TICK_MS)
    const allVotes = of.group.authority === undefined ? `vote.${group}.*.*` : `answer.${group}.*.*.*`
    const handleVote = (subject: string, bytes: Uint8Array): void =>
      this.#step({ _tag: "Reply", from: voteSenderOf(subject), bytes })
    this.#stops = [
      () => clearInterval(timer),
      ...(stated === undefined ? [connection.subscribe(allVotes, handleVote)] : []),
    ]
    this.#tail = openLogTail(
      connection,
      { group, partition, from: () => this.#gate.status.from },
      {
        onLogInfo: (log) => this.#step({ _tag: "Attached", log }),
        onEntries: (entries) => this.#step({ _tag: "Entries", entries }),
        onUnavailable: () => undefined, // the tail retries, and the caller has a deadline
      },
    )
  }

  /** Returns the gate's progress. If the gate has failed, throws its error, such as WrongBuild. */
  status(): BuildGateStatus {
    if (this.#failure !== undefined) throw this.#failure.cause
    return this.#gate.status
  }

  [Symbol.dispose](): void {
    for (const stop of this.#stops) stop()
    this.#transfers.close()
    this.#tail.close()
  }

  #step(input: BuildGateInput): void {
    if (this.#failure !== undefined) return
    try {
      for (const output of this.#gate.step(input))
        if (output._tag === "Request") this.#transfers.ask(output.to, output.request)
        else this.#tail.reattach()
    } catch (cause) {
      this.#failure = { cause }
    }
  }
}
