import { invariant, type ReplicaId } from "@lockstep/core"
import type { QuorumRoundResult } from "../../protocol/quorum.ts"
import type { LeaderlessPeerMessage } from "./message.ts"
import type { LeaderlessReplicaState } from "./replica-state.ts"
import type { BatchAttemptId } from "./request.ts"
import type { HashRangeReplicas } from "./placement-ring.ts"
import type { ActorRow } from "./row.ts"
import { type RowUpdate, decodeVersionOfUpdate } from "./update.ts"

/**
 * Initial retry backoff for replicas that have not replied. Doubles until the round fails at `TIMEOUT_MS`.
 */
const RETRY_MS = 150
const TIMEOUT_MS = 3000
/**
 * How long the coordinator waits for confirmations from all replicas that own the rows, measured from the
 * start of the write. Applies only after the write has reached its quorum.
 */
const LINGER_MS = 500

/** A write that `needed` replicas must persist. */
export interface QuorumWrite {
  readonly route: HashRangeReplicas
  /**
   * The membership version (roster epoch) from which `route` was computed. A replica's confirmation counts
   * towards the quorum only if the replica sent it under the same version. After a membership change, the new
   * owners may already have copied the confirming replica's data, and would then miss this write.
   */
  readonly epoch: number
  readonly needed: number
  readonly rows: ReadonlyArray<ActorRow>
  /**
   * A short form of `rows` that is sent to the peers first. Each element is a complete small row, a delta, or
   * only the version of a row that the peers probably have. A peer that cannot apply the short form is then
   * sent the missing data.
   */
  readonly brief: ReadonlyArray<RowUpdate>
  readonly proposal?: Proposal
  readonly observed?: ((end: QuorumRoundResult) => void) | undefined
  /**
   * Called when the coordinator has applied the rows to its own store. `holders` is a live set of the
   * replicas that have the rows on disk, and keeps growing after the call.
   */
  readonly onTaken?: (holders: ReadonlySet<ReplicaId>) => void
  readonly onQuorum: () => void
  readonly onFailed: () => void
  /**
   * Called when the write is known to have no concurrent write. That is the case if every replica that owns
   * the rows has persisted them and has reported no concurrent write.
   */
  readonly onQuiet?: (() => void) | undefined
}

/**
 * A write that needs the acceptance of a witness. The witnesses are replicas that the client chose. Until one
 * witness has applied the write, no other replica applies it, not even the coordinator. A client can
 * therefore cancel the write without reaching the coordinator: once every witness has promised to reject the
 * write, the write can never take effect.
 */
interface Proposal extends Omit<BatchAttemptId, "session"> {
  readonly outcomes: Uint8Array
  /**
   * Maps each witness (a replica that may accept the write first) to the name of the client's session at that
   * replica.
   */
  readonly witnesses: ReadonlyMap<ReplicaId, string>
}

interface Round {
  readonly write: QuorumWrite
  token: number
  readonly sinceMs: number
  readonly asked: Set<ReplicaId>
  readonly holders: Set<ReplicaId>
  readonly rejected: Set<ReplicaId>
  readonly repaired: Set<ReplicaId>
  stage: "proposed" | "taken" | "acknowledged"
  /**
   * True if the confirmations received so far for this write cannot be trusted. A replica may have confirmed
   * the write, then lost its disk, and then recovered from peers that did not have the write yet.
   */
  isDoubted: boolean
  isQuiet: boolean
  retryAfterMs: number
}

/** Runs quorum writes: sends rows to their owners, retries, and reports the owners that missed them. */
export class QuorumWriter {
  readonly #state: LeaderlessReplicaState
  readonly #onMissed: (owner: ReplicaId, ids: ReadonlyArray<string>) => void
  readonly #rounds = new Map<number, Round>()

  constructor(
    state: LeaderlessReplicaState,
    onMissed: (owner: ReplicaId, ids: ReadonlyArray<string>) => void,
  ) {
    this.#state = state
    this.#onMissed = onMissed
  }

  get isIdle(): boolean {
    return this.#rounds.size === 0
  }

  /**
   * Starts replicating a write to a quorum. If `write.proposal` is set, the coordinator does not apply the
   * write until one of the replicas named in the proposal (the witnesses) has accepted it. Returns a function
   * that stops waiting for the witnesses and applies the write immediately.
   */
  begin(write: QuorumWrite): () => void {
    const round: Round = {
      write,
      token: this.#state.nextToken(),
      sinceMs: this.#state.nowMs,
      asked: new Set([this.#state.replica]),
      holders: new Set(),
      rejected: new Set(),
      repaired: new Set(),
      stage: "proposed",
      isDoubted: false,
      isQuiet: true,
      retryAfterMs: RETRY_MS,
    }
    this.#rounds.set(round.token, round)
    if (write.proposal === undefined) this.#applyLocally(round)
    else for (const witness of write.proposal.witnesses.keys()) this.#send(round, witness)
    const { token } = round
    return () => this.#waive(token)
  }

  /**
   * Called when a peer starts an anti-entropy pass to copy this replica's rows. The peer may be recovering
   * from a lost disk. The copied rows do not include writes that this replica has sent to the peer but has
   * not yet applied itself. This method therefore marks the peer's earlier confirmations of those writes as
   * unreliable.
   */
  handlePeerCompare(peer: ReplicaId): void {
    for (const round of this.#rounds.values())
      if (round.stage === "proposed" && round.asked.has(peer)) round.isDoubted = true
  }

  handleReply(
    from: ReplicaId,
    reply: LeaderlessPeerMessage<"Written" | "Lacking" | "Behind" | "Rejected">,
  ): void {
    const round = this.#rounds.get(reply.token)
    if (round === undefined) return
    switch (reply._tag) {
      case "Written":
        round.isQuiet &&= reply.isQuiet
        if (round.stage === "proposed") this.#applyLocally(round)
        if (reply.token === round.token) this.#recordHolder(round, from, reply.epoch)
        return
      case "Lacking":
      case "Behind":
        round.repaired.add(from)
        return this.#send(
          round,
          from,
          missingUpdatesOf(round.write.rows, reply._tag === "Behind" ? reply.versions : []),
        )
      case "Rejected":
        round.rejected.add(from)
        if (round.stage === "proposed" && round.rejected.size === round.write.proposal?.witnesses.size)
          this.#end(round)
    }
  }

  tick(): void {
    const { nowMs, epoch } = this.#state
    for (const round of this.#rounds.values()) {
      const { write, stage } = round
      const ms = nowMs - round.sinceMs
      const isOutdated = stage === "taken" && write.epoch !== epoch
      if (isOutdated || ms >= (stage === "acknowledged" ? LINGER_MS : TIMEOUT_MS)) this.#end(round)
      else if (stage !== "acknowledged" && ms >= round.retryAfterMs) {
        round.retryAfterMs = 2 * ms
        const targets = stage === "proposed" ? round.asked : this.#state.membersOf(write.route)
        for (const replica of targets) if (!round.holders.has(replica)) this.#send(round, replica)
      }
    }
  }

  #waive(token: number): void {
    const round = this.#rounds.get(token)
    if (round?.stage === "proposed") this.#applyLocally(round)
  }

  #applyLocally(round: Round): void {
    const { store, replica, epoch } = this.#state
    const { write, asked, rejected } = round
    invariant(
      round.stage === "proposed",
      "the replica that coordinates a write must apply the write locally only once",
    )
    round.stage = "taken"
    if (round.isDoubted) {
      // A new token invalidates all earlier confirmations.
      this.#rounds.delete(round.token)
      round.token = this.#state.nextToken()
      this.#rounds.set(round.token, round)
    }
    for (const other of this.#state.membersOf(write.route))
      if (round.isDoubted || !asked.has(other) || rejected.has(other)) this.#send(round, other)
    store.mergeOwnRows(write.rows)
    write.onTaken?.(round.holders)
    const { token } = round
    store.whenSynced(() => this.handleReply(replica, { _tag: "Written", token, epoch, isQuiet: true }))
  }

  #send({ write, token, asked, stage }: Round, to: ReplicaId, updates = write.brief): void {
    if (to === this.#state.replica) return
    const proposed = stage === "proposed" ? write.proposal : undefined
    const proposal = proposed && { ...proposed, session: proposed.witnesses.get(to) ?? "" }
    asked.add(to)
    this.#state.sendToPeer(to, {
      _tag: "Write",
      token,
      updates,
      proposal,
      asksQuiet: write.onQuiet !== undefined,
    })
  }

  #recordHolder(round: Round, by: ReplicaId, epoch: number): void {
    const { write, holders } = round
    if (epoch !== write.epoch || !write.route.preferred.includes(by)) return
    invariant(
      round.stage !== "proposed",
      "the replica that coordinates a write must apply the write locally before other replicas acknowledge the write",
    )
    holders.add(by)
    if (round.stage === "taken" && holders.size >= write.needed) {
      round.stage = "acknowledged"
      this.#observe(round)
      write.onQuorum()
    }
    const isAwaited = (owner: ReplicaId): boolean =>
      !holders.has(owner) && (owner === this.#state.replica || this.#state.peers.isPresent(owner))
    if (round.stage === "acknowledged" && !write.route.owners.some(isAwaited)) this.#end(round)
  }

  #end(round: Round): void {
    const { write, holders, stage } = round
    if (!this.#rounds.delete(round.token)) return
    const missing = write.route.owners.filter((owner) => !holders.has(owner))
    if (missing.length === 0 && round.isQuiet) write.onQuiet?.()
    if (stage !== "proposed")
      for (const owner of missing)
        this.#onMissed(
          owner,
          write.rows.map(([id]) => id),
        )
    if (stage === "acknowledged") return
    this.#observe(round)
    write.onFailed()
  }

  #observe({ write, stage, asked, holders, repaired }: Round): void {
    const isReached = stage === "acknowledged"
    write.observed?.({ isReached, asked: [...asked], answered: [...holders], repaired: [...repaired] })
  }
}

/**
 * Returns the updates that bring another replica up to date with `rows`. `versions` lists the version of each
 * row that the other replica has. A row that is not listed is returned in full.
 */
function missingUpdatesOf(
  rows: ReadonlyArray<ActorRow>,
  versions: ReadonlyArray<RowUpdate>,
): ReadonlyArray<RowUpdate> {
  const stated = new Map(versions)
  return rows.map(([id, row]) => {
    const theirs = stated.get(id)
    return [id, theirs === undefined ? row.bytes : row.updateSince(decodeVersionOfUpdate(theirs))]
  })
}
