import { encodeSettled, failureOutcome } from "@lockstep/actor"
import { ReplicaId } from "@lockstep/core"
import { type EffectReport, encodeMessagingEntry, type OpenEffect } from "@lockstep/replication"
import { Random } from "../../../scheduler/random.ts"
import type { ChannelEnd } from "../linked/channel-end.ts"

const LIES = ["forged-result", "forged-result", "forged-failure", "false-claim", "garbage-result"] as const

/** Matches the text that names each forged result or failure. A child run passes it to other partitions. */
export const FORGERY = /forgery \d+ in [\w-]+;/g

/**
 * A Byzantine replica's reports about outside effects. It forges them for every effect, also for those of other
 * runners, and after it has left the roster. For an attempt of its own, a forged failure or claim is believed.
 */
export class EffectLiar {
  /** Set to false when the log is expected to be idle. */
  mayAppend = true
  /** The forgeries whose author was certainly no runner of their effect. */
  readonly unassigned = new Set<string>()
  readonly #own: ChannelEnd
  readonly #random: Random
  #count = 0

  constructor(own: ChannelEnd) {
    this.#own = own
    this.#random = new Random(`effect lies ${own.world.scenario.seed}`)
  }

  /** May lie soon about an effect whose attempt has just been assigned. */
  notice(token: string, step: number): void {
    const { schedule, scenario } = this.#own.world
    if (scenario.liars.length > 0 && this.#random.chance(0.6))
      schedule.after(this.#random.exponential(5), "a liar reports", () => this.#lie(token, step))
  }

  #lie(token: string, step: number): void {
    const [{ world }, random, view] = [this.#own, this.#random, this.#own.view()]
    const liar = world.replicas[random.pick(world.scenario.liars).replica]
    const effect = view?.outbox.runs.get(token)?.effects.find((one) => one.step === step)
    if (!this.mayAppend || liar?.isUp !== true) return
    const [lie, forgery] = [random.pick(LIES), `forgery ${++this.#count} in ${world.scenario.place.logId};`]
    const name = random.chance(0.1) ? ReplicaId("stranger") : liar.replica
    const isNext = view?.applied === world.log.entries().length
    const report = { token, step, attempt: effect?.attempt ?? 1, ...this.#statementOf(lie, forgery) }
    const bytes = encodeMessagingEntry({ _tag: "Results", reports: [report] })
    const isCut = lie === "garbage-result" && random.chance(0.3)
    world.log.append(name, `replica.${name}`, isCut ? bytes.subarray(0, -1) : bytes)
    world.count(`liar: ${lie}`)
    if (isNext && (effect === undefined || this.#excludes(effect, name))) this.unassigned.add(forgery)
  }

  #statementOf(lie: (typeof LIES)[number], forgery: string): Pick<EffectReport, "kind" | "outcome"> {
    switch (lie) {
      case "forged-result":
        return { kind: "final", outcome: encodeSettled({ value: forgery }) }
      case "forged-failure":
        return { kind: "retry", outcome: failureOutcome(forgery, "") }
      case "false-claim":
        return { kind: "claim", outcome: new Uint8Array() }
      case "garbage-result": {
        const bytes = Array.from({ length: this.#random.integer(0, 6) }, () =>
          this.#random.pick([0, 1, 2, 3, 7, 255]),
        )
        return { kind: this.#random.pick(["final", "retry"]), outcome: Uint8Array.from(bytes) }
      }
    }
  }

  /** An effect that is due passes to another runner in the very entry that holds the forgery. */
  #excludes({ runners, dueMs }: OpenEffect, name: ReplicaId): boolean {
    const dueNs = BigInt(dueMs - 1) * 1_000_000n
    return !runners.includes(name) && this.#own.world.log.entries().every(({ timeNs }) => timeNs < dueNs)
  }
}
