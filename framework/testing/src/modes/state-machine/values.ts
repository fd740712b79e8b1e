import { type ActorContext, Command, Query, Replicated } from "@lockstep/actor"
import { ActorError, digest } from "@lockstep/core"
import { stateMachine } from "@lockstep/replication"
import { Random } from "../../scheduler/random.ts"
import { AMOUNT, changeAtRandom, describeGraph, NOT_DATA } from "../../workloads/odd-values.ts"
import type { Workload } from "../../workloads/workload.ts"
import { generateStateMachineScenario } from "./generate.ts"
import { stateMachineMode } from "./mode.ts"

const options = { version: 1, mode: stateMachine({ faults: 1, faultModel: "byzantine" }), values: [AMOUNT] }

/** Holds odd data. The oracle never encodes it, so each result compares a replica with plain JavaScript. */
@Replicated({ ...options, name: "simulation/Shelf" })
class Shelf {
  changes = 0
  data: object = {}

  @Command()
  change(seed: number): string {
    if (++this.changes % 8 === 0) this.data = {}
    if (!changeAtRandom(this.data, new Random(seed)) || seed % 8 === 0) throw new ActorError("Unwanted")
    return this.describe()
  }

  /** Callers repeat this under one idempotency key, with the keys in either order. */
  @Command()
  label(tags: object): string {
    return Object.keys(tags).join()
  }

  @Query()
  describe(): string {
    return digest(describeGraph(this.data).join("\n"))
  }
}

/**
 * Also stores what is not data. Execution rules 5 keep that in a large field, and the oracle cannot know when it is
 * salvaged, so no result shows it. The field `seen` does, and replicas must agree on their states.
 */
@Replicated({ ...options, name: "simulation/Cellar", messaging: true, onError: "keep" })
class Cellar extends Shelf {
  lines: Array<unknown> = []
  small: unknown = null
  seen = ""
  hasHeard = false

  @Command()
  bury(seed: number): void {
    this.lines = [Math.abs, notData(seed), ...Array.from({ length: 300 }, () => 0)]
  }

  @Command()
  look(): void {
    this.seen = digest(this.seen + typeof this.lines[0])
  }

  /** Stores a function in a small list. Rules 5 keep it if the field has been large since the last checkpoint. */
  @Command()
  shrink(): void {
    this.lines = [Math.abs]
  }

  @Command()
  spoil(seed: number, context: ActorContext): void {
    this.small = [notData(seed)]
    context.send(this.constructor as typeof Cellar, context.key).hear() // this class, or its subclass
  }

  @Command()
  hear(): void {
    this.hasHeard = true
  }

  /** The oracle keeps both effects of `spoil`, and a replica neither. */
  @Query()
  isAtomic(): boolean {
    return !this.hasHeard || this.small !== null
  }
}

@Replicated({ ...options, name: "simulation/Vault", messaging: true, onError: "rollback" })
class Vault extends Cellar {}

/** An actor that is so large that its commands run on recording views. */
@Replicated({ ...options, name: "simulation/Warehouse", messaging: true })
class Warehouse extends Cellar {
  ballast = Array.from({ length: 300 }, () => 0)
}

/** Runs under execution rules 4, which must refuse an argument in the wire form. */
@Replicated({ name: "simulation/Attic", version: 1, mode: options.mode })
class Attic {
  @Command()
  take(_tags: object): void {}
}

function notData(seed: number): unknown {
  return new Random(seed).pick(Object.values(NOT_DATA))()
}

function workloadOf(name: string, actorClass: typeof Shelf, members: ReadonlyArray<string>): Workload {
  return {
    name,
    actorClass,
    determinism: "guarded",
    checkHistory: undefined,
    unmodelled: new Set(),
    invariants: new Map(),
    refusals: { spoil: "always", shrink: "sometimes" },
    next(random) {
      if (random.chance(0.05))
        return { member: "label", key: "k0", args: [random.pick(TAGS)], idempotencyKey: "once" }
      const member = random.pick(["change", "change", "describe", ...members])
      const args = ["change", "bury", "spoil"].includes(member) ? [random.bits()] : []
      // A crowded heap holds only 16 actors.
      return { member, key: `k${random.integer(0, random.pick([1, 60]))}`, args }
    },
  }
}

const TAGS = [
  { b: 1, a: 2 },
  { a: 2, b: 1 },
]
const MISTAKES = ["bury", "look", "look", "shrink", "spoil", "isAtomic"]
const WORKLOADS: ReadonlyArray<Workload> = [
  workloadOf("odd-data", Shelf, []),
  workloadOf("odd-data-large", Warehouse, []),
  {
    ...workloadOf("not-data", Warehouse, MISTAKES),
    refusals: { spoil: "always", shrink: "always", bury: "always" },
  },
  { ...workloadOf("not-data-salvaged", Cellar, MISTAKES), semantics: 5 },
  { ...workloadOf("not-data-salvaged-rollback", Vault, MISTAKES), semantics: 5 },
]

const EARLIER_RULES: Workload = {
  ...workloadOf("earlier-rules", Shelf, []),
  actorClass: Attic,
  semantics: 4,
  refusals: { take: "always" },
  next: () => ({ member: "take", key: "a", args: [TAGS[0]] }),
}

/** State machine worlds whose commands store odd values. */
export const valuesMode: typeof stateMachineMode = {
  ...stateMachineMode,
  kind: "values",
  workloads: [...WORKLOADS, EARLIER_RULES],
  generate(seed, limits) {
    const workload = (seed % 20 === 19 ? EARLIER_RULES : new Random(`values ${seed}`).pick(WORKLOADS)).name
    const ordinary = generateStateMachineScenario(seed, {
      purpose: "survive",
      workload,
      oneBuild: !workload.startsWith("odd-data"),
      ...limits,
    })
    // The oracle does not know the sizes of refusals, and so cannot tell which calls a full session postpones.
    return {
      ...ordinary,
      mode: "values",
      sessionLimits: { ...ordinary.sessionLimits, answerBytesMax: 2 ** 24 },
    }
  },
}
