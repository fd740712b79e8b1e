import { defineActors } from "@lockstep/actor"
import { invariant, type Partition, ReplicaId } from "@lockstep/core"
import { type Connection, type GroupDescriptor, openLogTail, type LogTail } from "@lockstep/nats"
import {
  CandidateBuildVerifier,
  type BuildVerifierInput,
  type BuildVerifierStatus,
} from "@lockstep/replication"
import {
  allowTelemetryInCommands,
  type CandidateBuild,
  CheckpointTransfers,
  quorumSizesOf,
  voteSenderOf,
  Trial,
} from "@lockstep/runtime"

/**
 * The replica name that the pre-upgrade check uses when it fetches checkpoints from real replicas. An
 * operator's permissions allow this name.
 */
const GATE_REPLICA_ID = ReplicaId("gate")
const TICK_MS = 250

/**
 * Runs the pre-upgrade check for one partition over NATS. The check replays the log with the new code, and
 * compares the results with those of the code that is currently deployed. It needs an operator's permissions,
 * and holds all actors in memory.
 */
export class PreUpgradeCheckRunner implements Disposable {
  readonly #gate: CandidateBuildVerifier
  readonly #trial: Trial
  readonly #tail: LogTail
  readonly #transfers: CheckpointTransfers
  readonly #stops: ReadonlyArray<() => void>
  #failure: { readonly cause: unknown } | undefined

  /**
   * Starts the pre-upgrade check for one partition. The check replays the log with the new code, and compares
   * its results with the expected results.
   *
   * `from` is a log position at or before the last checkpoint that the replicas agreed on. `stated` is the
   * code that the voting replicas currently run. If `stated` is given, the check runs that code locally to
   * obtain the expected results. Otherwise the expected results come from the replicas' votes.
   */
  constructor(
    connection: Connection,
    { actors, build }: CandidateBuild,
    of: {
      readonly group: GroupDescriptor
      readonly partition: Partition
      readonly from: number
      readonly stated: CandidateBuild | undefined
      /** The running build's version of each workflow, by `Class.method`. */
      readonly workflows?: Readonly<Record<string, number>> | undefined
      readonly cpuMsMax?: number | undefined
    },
  ) {
    allowTelemetryInCommands()
    const { partition, from, stated, workflows } = of
    const { group, rosters, logIds } = of.group
    const [roster, logId] = [rosters[partition], logIds[partition]]
    invariant(
      roster !== undefined && logId !== undefined,
      "the partition on which the new code is being checked must exist in the group",
    )
    const place = { group, partition, replica: GATE_REPLICA_ID }
    const { quorum: votes, holders } = quorumSizesOf(actors, of.group)
    const callers = of.group.authority === undefined ? "anonymous" : "named"
    this.#gate = new CandidateBuildVerifier(
      {
        ...place,
        partitions: of.group.partitions,
        tags: of.group.tags,
        roster,
        logId,
        build,
        callers,
        definitions: defineActors(actors),
        determinism: "guarded",
      },
      { votes, holders, from, workflows, stated: stated && defineActors(stated.actors) },
    )
    this.#trial = new Trial(of.cpuMsMax)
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

  /**
   * Returns the progress of the pre-upgrade check. If the check has failed, throws the error that stopped it,
   * such as WrongBuild or TrialOverrun.
   */
  status(): BuildVerifierStatus {
    if (this.#failure !== undefined) throw this.#failure.cause
    return this.#gate.status
  }

  [Symbol.dispose](): void {
    for (const stop of this.#stops) stop()
    this.#transfers.close()
    this.#tail.close()
    this.#trial[Symbol.dispose]()
  }

  #step(input: BuildVerifierInput): void {
    if (this.#failure !== undefined) return
    try {
      const step = (): ReturnType<CandidateBuildVerifier["step"]> => this.#gate.step(input)
      // Votes are frequent, and run no user code.
      for (const output of input._tag === "Reply" ? step() : this.#trial.run(step))
        if (output._tag === "Request") this.#transfers.ask(output.to, output.request)
        else this.#tail.reattach()
    } catch (cause) {
      this.#failure = { cause }
    }
  }
}
