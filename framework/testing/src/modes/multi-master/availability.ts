import {
  decodeVote,
  type LockstepError,
  NoQuorum,
  OutcomeUnknown,
  Overloaded,
  type ReplicaId,
  SESSION_LIMITS,
  SessionExpired,
} from "@lockstep/core"
import { MultiMasterReply, MultiMasterRequest, type ReplicaInput } from "@lockstep/replication"
import type { VersionVector } from "@lockstep/replication/crdt"
import { decode } from "@lockstep/core/codec"
import type { CallRecord } from "../../cluster/caller.ts"
import type { Findings } from "../../world-checks/findings.ts"
import { checkErrors } from "../../world-checks/outages.ts"
import { canSessionLimitsEvictResults } from "../../scenario/session-limits.ts"
import type { World } from "../../simulator/world.ts"
import { isDeletingWorld } from "../../crdt/deletions.ts"
import type { CrdtScenario } from "../../crdt/scenario.ts"

/**
 * Time for which a fault can still cause errors after the fault has ended. Equals the longest retry delay,
 * measured on the slowest simulated clock.
 */
const AFTERMATH_MS = 2500
/** Time allowed for a lagging replica to catch up, which may include fetching a checkpoint. */
const CATCH_UP_MS = 5000
/**
 * Upper bound, in simulated time, on how long a lagging replica delays a call before rejecting the call. A
 * replica is lagging if it is missing writes that the calling client has already seen. The replica waits for
 * 1 s on its own clock. This bound also allows for the slowest simulated clock and for one timer tick.
 */
const HOLD_MS = 1500

interface Period {
  readonly fromMs: number
  untilMs: number
}

/** A request that waits at a replica for writes that its client has seen. `untilMs` grows while it waits. */
interface Hold extends Period {
  readonly client: string
  readonly seen: VersionVector
}

/**
 * Checks that every error returned to a caller can be attributed to a fault. A network partition between
 * replicas does not by itself justify an unanswered call, because each replica serves calls independently.
 */
export class MultiMasterAvailabilityChecker {
  readonly #world: World<CrdtScenario>
  /**
   * The periods of unavailability, by component. A key identifies a replica, or a network link between a
   * client and a replica. The special key `PEERS` collects every period in which replication between any two
   * replicas was disturbed.
   */
  readonly #outages = new Map<string, Array<Period>>()
  /**
   * For each client id, the target replica and the send time of every batch of calls that the client sent.
   */
  readonly #requests = new Map<string, Array<{ readonly replica: ReplicaId; readonly atMs: number }>>()
  /**
   * For each client id, the times at which a replica rejected the client's calls because the replica was
   * missing writes that the client had already seen.
   */
  readonly #behindAtMs = new Map<string, Array<number>>()
  readonly #holds: Array<Hold> = []
  /** For each replica, the elements of `#holds` that have not ended. */
  readonly #openHolds = new Map<ReplicaId, ReadonlyArray<Hold>>()

  constructor(world: World<CrdtScenario>) {
    this.#world = world
    world.network.onLossOrDelay = (from, to, delayMs) => this.#add(linkOf(from, to), delayMs)
  }

  /** Records that the replica cannot serve promptly for the next `durationMs`. */
  markImpaired(replica: ReplicaId, durationMs: number): void {
    this.#add(replica, durationMs)
    this.#add(PEERS, durationMs)
  }

  /** Records an outage of `durationMs` for each link that is currently cut. */
  sampleLinks(durationMs: number): void {
    const { network, replicas, clients } = this.#world
    const names = [...replicas.map(({ replica }) => replica), ...clients.map((_, i) => `c${i}`)]
    for (const { replica } of replicas)
      for (const other of names)
        if (network.isCut(replica, other) || network.isCut(other, replica))
          this.#add(linkOf(replica, other), durationMs)
  }

  onRequest(replica: ReplicaId, bytes: Uint8Array): void {
    const { _tag, client } = decode(MultiMasterRequest, bytes)
    if (_tag === "Locate") return
    const requests = this.#requests.get(client) ?? []
    requests.push({ replica, atMs: this.#world.schedule.nowMs })
    this.#requests.set(client, requests)
  }

  /**
   * Measures how long requests wait for writes that their clients have seen. Call before each step of a
   * replica. `hasApplied` tells whether that replica has the given writes.
   */
  onInput(replica: ReplicaId, input: ReplicaInput, hasApplied: (writes: VersionVector) => boolean): void {
    const { nowMs } = this.#world.schedule
    const open = (this.#openHolds.get(replica) ?? []).filter(
      ({ fromMs, seen }) => nowMs <= fromMs + HOLD_MS && !hasApplied(seen),
    )
    for (const hold of open) hold.untilMs = nowMs
    const request = input._tag === "Message" ? decode(MultiMasterRequest, input.bytes) : undefined
    if (request !== undefined && request._tag !== "Locate" && !hasApplied(request.seen.vector)) {
      const hold = { client: request.client, seen: request.seen.vector, fromMs: nowMs, untilMs: nowMs }
      this.#holds.push(hold)
      open.push(hold)
    }
    this.#openHolds.set(replica, open)
  }

  onReply(client: string, bytes: Uint8Array): void {
    const reply = decode(MultiMasterReply, Buffer.from(decodeVote(bytes).statement, "latin1"))
    if (reply._tag !== "Behind") return
    const times = this.#behindAtMs.get(client) ?? []
    times.push(this.#world.schedule.nowMs)
    this.#behindAtMs.set(client, times)
  }

  /**
   * Reports to `findings` each client error that no injected fault explains. `lossAtMs` is the time at which
   * a disk first lost a write that a client may have seen.
   */
  check(findings: Findings, lossAtMs: number): void {
    checkErrors(this.#world.records, findings, ({ record, error, atMs }) =>
      this.#explain(error, record.client, { fromMs: record.calledAtMs, untilMs: atMs }, lossAtMs),
    )
  }

  /**
   * Returns whether the call got an error because it reached a lagging replica, meaning a replica that was
   * missing writes that the client had already seen. Such a replica either rejects the call, or delays the
   * call until the call times out.
   */
  failedAtLaggingReplica({ client, calledAtMs, errors, failedAtMs }: CallRecord): boolean {
    return errors.some(
      (error, i) =>
        error instanceof Overloaded ||
        this.#wasHeld(client, { fromMs: calledAtMs, untilMs: failedAtMs[i] ?? calledAtMs }),
    )
  }

  /**
   * Returns whether a replica delayed one of the client's requests during the given period and then rejected
   * the request. A replica does that when it is missing writes that the client has already seen.
   */
  #wasHeld(client: string, { fromMs, untilMs }: Period): boolean {
    return this.#behindAtMs.get(client)?.some((atMs) => atMs >= fromMs && atMs <= untilMs + HOLD_MS) === true
  }

  /**
   * Returns whether a replica held one of the client's requests until less than a round trip before the end
   * of the period. The reply then comes too late, even if the replica catches up and refuses nothing.
   */
  #wasHeldToTheEnd(client: string, { untilMs }: Period): boolean {
    const { latencyMs = 0, delayMeanMs } = this.#world.scenario.network
    const lastChanceMs = untilMs - 2 * (latencyMs + delayMeanMs)
    return this.#holds.some(
      (hold) => hold.client === client && hold.fromMs <= untilMs && hold.untilMs >= lastChanceMs,
    )
  }

  #explain(error: LockstepError, client: string, period: Period, lossAtMs: number): string | undefined {
    const { replicas, scenario } = this.#world
    if (error instanceof SessionExpired && isDeletingWorld(this.#world)) return "compaction erased the result"
    if (error instanceof SessionExpired)
      return canSessionLimitsEvictResults(scenario.sessionLimits) ? TABLE_FULL : undefined
    const requests = (this.#requests.get(client) ?? []).filter(({ atMs }) => atMs <= period.untilMs)
    const hasMoved = requests.some(({ replica }) => replica !== requests[0]?.replica)
    const mayLag = lossAtMs <= period.untilMs || (hasMoved && this.#wasOut(PEERS, period, CATCH_UP_MS))
    if (error instanceof Overloaded)
      return mayLag && error.message.includes("is missing writes that this client") ? BEHIND : undefined
    if (!(error instanceof NoQuorum || error instanceof OutcomeUnknown)) return undefined
    const wasOut = ({ replica }: { readonly replica: ReplicaId }): boolean =>
      this.#wasOut(replica, period) || this.#wasOut(linkOf(client.split("-")[0] ?? client, replica), period)
    if (requests.some((request) => request.atMs >= period.fromMs - AFTERMATH_MS && wasOut(request)))
      return SERVER_FAILED
    // Without the silent peer's word, a retry could execute the command twice.
    if (error.message.includes("has not heard from every peer") && this.#wasOut(PEERS, period))
      return SERVER_FAILED
    if (replicas.every(wasOut)) return "no replica is reachable"
    // the deadline passed while the replica held this call, or one that this call was queued behind
    if (mayLag && (this.#wasHeld(client, period) || this.#wasHeldToTheEnd(client, period))) return BEHIND
    return scenario.sessionLimits.answerBytesMax < SESSION_LIMITS.answerBytesMax ? TABLE_FULL : undefined
  }

  #wasOut(subject: string, { fromMs, untilMs }: Period, aftermathMs = AFTERMATH_MS): boolean {
    const outages = this.#outages.get(subject) ?? []
    return outages.some((outage) => outage.fromMs <= untilMs && outage.untilMs + aftermathMs >= fromMs)
  }

  #add(subject: string, durationMs: number): void {
    const { nowMs } = this.#world.schedule
    const outages = this.#outages.get(subject) ?? []
    const last = outages.at(-1)
    if (last !== undefined && last.untilMs >= nowMs) last.untilMs = Math.max(last.untilMs, nowMs + durationMs)
    else outages.push({ fromMs: nowMs, untilMs: nowMs + durationMs })
    this.#outages.set(subject, outages)
  }
}

const SERVER_FAILED = "the replica serving the call failed"
const BEHIND = "the replica lacks writes that the client has seen"
const TABLE_FULL = "the session table is full"
const PEERS = "peers"

function linkOf(a: string, b: string): string {
  return a.startsWith("c") ? `${a} ${b}` : b.startsWith("c") ? `${b} ${a}` : PEERS
}
