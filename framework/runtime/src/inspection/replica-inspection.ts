import type { ActorDefinition } from "@lockstep/actor"
import { type ReplicaId, STATE_TREE_BUCKET_COUNT } from "@lockstep/core"
import type {
  CheckpointTransferSource,
  HaltReport,
  ReplicaStatus,
  ReplicationMode,
} from "@lockstep/replication"
import { StoredCheckpoints } from "../storage/stored-checkpoints.ts"
import { snapshotActor, withMessaging } from "./actor-snapshot.ts"
import type { InspectedPartition } from "../control/questions.ts"
import { serveInspection } from "./channel.ts"
import {
  bareCheckpointEvidenceOf,
  type CheckpointAccess,
  checkpointEvidenceOf,
  compareCheckpoint,
  investigateCheckpoint,
} from "./checkpoint-comparison.ts"
import { DissentRecorder } from "./dissent-recorder.ts"
import { EvidenceStore } from "./evidence-store.ts"
import { LogWitness } from "./log-witness.ts"
import type {
  ActorName,
  Evidence,
  InspectionAnswers,
  InspectionQuestion,
  KeyRange,
  TableCursor,
} from "../reports/inspection.ts"
import { WorkBudget } from "./work-budget.ts"
import { scheduleNextSlice } from "../timing/time-slicer.ts"

interface InspectionSetup extends InspectedPartition {
  readonly replica: ReplicaId
  readonly definitions: ReadonlyMap<string, ActorDefinition>
  readonly options: { readonly dataDir?: string | undefined }
}

/** The parts of a replica that inspection reads. */
interface InspectedReplica {
  /** Returns undefined once the replica has failed. */
  readonly status: () => ReplicaStatus | undefined
  /** Returns undefined unless the replica stores whole checkpoints. */
  readonly checkpoints: () => CheckpointTransferSource | undefined
  /** Asks the voters to compare their states soon. */
  readonly compareStates?: () => void
}

type ActorQuestion = ActorName & { readonly table?: TableCursor | undefined }

const STATE_BYTES_MAX = 512 * 1024
/** A replica that waits for a log time answers after this long without entries. */
const QUIET_MS = 400

/** Lets an operator read one partition of a replica, and keeps its evidence of dissents. It changes no state. */
export class ReplicaInspection {
  /** Undefined unless the replicas vote. */
  readonly witness: LogWitness | undefined
  readonly #setup: InspectionSetup
  readonly #replica: InspectedReplica
  readonly #isOrdered: boolean
  readonly #evidence: EvidenceStore
  readonly #peerBudget = new WorkBudget()
  #isClosed = false

  constructor(setup: InspectionSetup, { traits }: ReplicationMode, replica: InspectedReplica) {
    const { group, partition, options } = setup
    this.#setup = setup
    this.#replica = {
      status: () => (this.#isClosed ? undefined : replica.status()),
      checkpoints: () => (this.#isClosed ? undefined : replica.checkpoints()),
      compareStates: () => (this.#isClosed ? undefined : replica.compareStates?.()),
    }
    this.#isOrdered = traits.executes !== "any"
    this.witness = traits.decides === "votes" ? new LogWitness() : undefined
    const logId = group.logIds[partition] ?? ""
    const dataDir = this.witness && options.dataDir
    this.#evidence = new EvidenceStore({
      group: group.group,
      partition,
      replica: setup.replica,
      dataDir,
      logId,
    })
  }

  /** Starts answering. Returns a function that stops it. */
  listen(): () => void {
    const recorder = this.witness && new DissentRecorder(this.witness, this.#evidence, this.#replica.status)
    const stops = [
      serveInspection(this.#setup, (question) => this.#answer(question)),
      recorder?.listen(this.#setup, this.#replica.compareStates),
    ]
    return () => {
      for (const stop of stops) stop?.()
      this.witness?.readNow()
      this.#isClosed = true
    }
  }

  /** Resolves when the evidence has been written. */
  flush(): Promise<void> {
    return this.#evidence.flush()
  }

  eraseEvidence(): Promise<void> {
    this.witness?.readNow()
    this.witness?.clear()
    return this.#evidence.erase()
  }

  /**
   * Call it when the replica halts, and before it replaces its state by rejoining. `copy` is the file in which a
   * rejoining replica has put its checkpoints aside.
   */
  stateEnds({ reason }: HaltReport, copy?: string): void {
    const [status, { replica }, { erasures }] = [this.#replica.status(), this.#setup, this.#evidence]
    this.witness?.readNow()
    if (reason !== "state-diverged" || status === undefined || this.witness === undefined) return
    const [seq, timeMs] = [status.stable, Number(this.witness.timeNs / 1_000_000n)]
    const access: CheckpointAccess = (read) => {
      const source = this.#replica.checkpoints()
      if (source === undefined) throw new Error("it stores no whole checkpoints")
      return copy === undefined ? read(source) : StoredCheckpoints.inFile(copy, read)
    }
    const keep = (evidence: Evidence): void => {
      const notes = [
        `The state of ${replica} differs from the state that a quorum has attested.`,
        ...evidence.notes,
      ]
      if (!this.#isClosed && erasures === this.#evidence.erasures) this.#evidence.add({ ...evidence, notes })
    }
    const peers = status.roster.voters.filter((voter) => voter !== replica)
    investigateCheckpoint(this.#setup, { seq, peers, access }, keep).catch((cause: unknown) => {
      const note = `${replica} cannot name the actors: ${cause instanceof Error ? cause.message : String(cause)}.`
      keep({ ...bareCheckpointEvidenceOf(seq, timeMs), notes: [note] })
    })
  }

  async #answer(
    question: InspectionQuestion,
  ): Promise<InspectionAnswers[keyof InspectionAnswers] | undefined> {
    switch (question._tag) {
      case "Actor":
        return await this.#readActorAt(question, question.atLogMs)
      case "Keys":
        return await scanKeys(this.#replica.status, question)
      case "Dissents":
        return (await this.#evidence.all()).map(({ kind, seq, timeMs, digest, call }) => ({
          kind,
          seq,
          timeMs,
          digest,
          call,
        }))
      case "Evidence":
        return (await this.#evidence.all()).filter(({ seq }) => seq === question.seq)
      case "Compare":
        return this.#servePeer((source) => compareCheckpoint(source, question))
      case "Keep":
        return this.#servePeer((source) => {
          const evidence = checkpointEvidenceOf(source, question.seq, question.actors)
          if (evidence !== undefined) this.#evidence.add(evidence)
          return evidence && true
        })
    }
  }

  async #readActorAt(name: ActorQuestion, atLogMs: number | undefined): Promise<InspectionAnswers["Actor"]> {
    const { witness } = this
    const untilNs = BigInt(atLogMs ?? 0) * 1_000_000n
    if (witness === undefined || witness.timeNs >= untilNs) return this.#readActor(name)
    return await new Promise((resolve, reject) => {
      const read = (): void => {
        try {
          resolve(this.#readActor(name))
        } catch (cause) {
          reject(cause)
        }
      }
      if (!witness.readBefore((next) => next.timeNs > untilNs, QUIET_MS, read)) read()
    })
  }

  #readActor({ type, key, table }: ActorQuestion): InspectionAnswers["Actor"] {
    const status = this.#replica.status()
    const actor = { type, key, isOrdered: this.#isOrdered }
    const snapshot = snapshotActor(status, actor, STATE_BYTES_MAX, { _tag: "Page", cursor: table })
    const isUnknown = snapshot.status === "absent" && !this.#setup.definitions.has(type)
    return {
      actor: isUnknown
        ? { ...snapshot, status: "unavailable", detail: "has no such class" }
        : withMessaging(snapshot, status),
      logMs: this.witness && Number(this.witness.timeNs / 1_000_000n),
    }
  }

  /** A peer may be faulty, so its questions have a budget. */
  #servePeer<Answer>(answer: (source: CheckpointTransferSource) => Answer | undefined): Answer | undefined {
    const source = this.witness && this.#replica.checkpoints()
    if (source === undefined) throw new Error("the replica stores no whole checkpoints")
    let result: Answer | undefined
    this.#peerBudget.spend(() => void (result = answer(source)))
    return result
  }
}

const SLICE_MS = 4

/** Finds a range of keys among all of a class's actors. Works in short slices, between which calls execute. */
async function scanKeys(
  statusOf: () => ReplicaStatus | undefined,
  { type, prefix, after, limit }: KeyRange,
): Promise<InspectionAnswers["Keys"]> {
  let [keys, total, isPartial] = [Array<string>(), 0, false]
  for (let bucket = 0; bucket < STATE_TREE_BUCKET_COUNT;) {
    const status = statusOf()
    const stored = status?.stored?.()
    if (stored === undefined || status?.build?.executes === false)
      throw new Error("the replica has no current state")
    isPartial ||= stored.owns !== undefined || status?.caughtUp !== true || status.halted !== undefined
    const [keysIn, untilMs] = [stored.keysOf(type), performance.now() + SLICE_MS]
    do {
      for (const key of new Set(keysIn(bucket++))) {
        if (!key.startsWith(prefix)) continue
        total++
        if (key > after) keys.push(key)
      }
    } while (bucket < STATE_TREE_BUCKET_COUNT && performance.now() < untilMs)
    keys = keys.toSorted().slice(0, limit)
    await new Promise<void>(scheduleNextSlice)
  }
  return { keys, total, isPartial }
}
