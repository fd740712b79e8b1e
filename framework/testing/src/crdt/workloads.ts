import { type ActorClass, type ActorContext, Command, Query, Replicated } from "@lockstep/actor"
import {
  type Conflicts,
  crdt,
  EWFlag,
  lastWriteWins,
  LWWRegister,
  multiMaster,
  MVRegister,
  ORMap,
  ORSet,
  PNCounter,
} from "@lockstep/replication"
import type { Random } from "../scheduler/random.ts"
import type { Workload } from "../workloads/workload.ts"
import {
  type CrdtWorkloadCommandResult,
  compareEntriesByKey,
  DELETE_ACT,
  LAST_WRITE_WINS_FIELD_NAMES,
  lastWriteWinsModel,
  crdtFieldsModel,
  type CrdtModel,
  type CrdtWorkloadQueryResult,
} from "./write-ops.ts"

type OnError = "keep" | "rollback"

/**
 * A command called with this `amount` argument changes the actor and then throws, to test rollback. The
 * reference model never learns of the command, so the check fails if any of the command's changes survive.
 */
const FAILING_AMOUNT = 1000

/** Returns a class with one field of each CRDT type. */
function mergedClass(onError: OnError): ActorClass {
  @Replicated({ name: "simulation/Merged", version: 1, mode: multiMaster({ conflicts: crdt() }), onError })
  class Merged {
    deeds = new ORSet<string>()
    count = new PNCounter()
    things = new ORSet<string>()
    tallies = new ORMap<string, PNCounter>(() => new PNCounter())
    title = new MVRegister<string>()
    latest = new LWWRegister<string>()
    flag = new EWFlag()

    @Command()
    act(
      name: string,
      act: string,
      of: string,
      amount: number,
      context: ActorContext,
    ): CrdtWorkloadCommandResult {
      const saw = [...this.deeds]
      const deed = newOpId(name, context)
      this.deeds.add(deed)
      change(this, { act, of, amount })
      if (act === DELETE_ACT) context.delete()
      if (amount === FAILING_AMOUNT)
        throw new RangeError("simulated failure after the command changed the actor")
      return { deed, name, key: context.key, act, of, amount, saw }
    }

    @Query()
    look(): CrdtWorkloadQueryResult {
      const { count, things, tallies, title, latest, flag } = this
      return {
        saw: [...this.deeds],
        value: {
          count: count.value,
          things: things.values.toSorted(),
          tallies: [...tallies]
            .map(([name, { value }]) => [name, value] as const)
            .toSorted(compareEntriesByKey),
          title: title.values.toSorted(),
          latest: latest.value ?? null,
          flag: flag.value,
        },
      }
    }
  }
  return Merged
}

interface MergedFields {
  readonly count: PNCounter
  readonly things: ORSet<string>
  readonly tallies: ORMap<string, PNCounter>
  readonly title: MVRegister<string>
  readonly latest: LWWRegister<string>
  readonly flag: EWFlag
}

function change(
  actor: MergedFields,
  { act, of, amount }: Pick<CrdtWorkloadCommandResult, "act" | "of" | "amount">,
): void {
  switch (act) {
    case "count":
      actor.count.add(amount)
      break
    case "add":
      actor.things.add(of)
      break
    case "remove":
      actor.things.remove(of)
      break
    case "tally":
      actor.tallies.at(of).add(amount)
      break
    case "forget":
      actor.tallies.remove(of)
      break
    case "title":
      actor.title.set(of)
      break
    case "latest":
      actor.latest.set(of)
      break
    case "enable":
      actor.flag.enable()
      break
    case "disable":
      actor.flag.disable()
  }
}

/**
 * Returns an actor class with plain last-write-wins fields. Each command also adds a new field to the actor,
 * named after the command's operation id. The field names therefore show which operations the actor's state
 * contains.
 */
function latestClass(onError: OnError): ActorClass {
  @Replicated({
    name: "simulation/Latest",
    version: 1,
    mode: multiMaster({ conflicts: lastWriteWins() }),
    onError,
  })
  class Latest {
    red: string | null = null
    green: string | null = null
    blue: string | null = null

    @Command()
    act(
      name: string,
      act: string,
      of: string,
      amount: number,
      context: ActorContext,
    ): CrdtWorkloadCommandResult {
      const saw = opIdsOf(this)
      const deed = newOpId(name, context)
      Object.assign(this, { [deed]: true, [act]: of })
      if (act === DELETE_ACT) context.delete()
      if (amount === FAILING_AMOUNT)
        throw new RangeError("simulated failure after the command changed the actor")
      return { deed, name, key: context.key, act, of, amount, saw }
    }

    @Query()
    look(): CrdtWorkloadQueryResult {
      return { saw: opIdsOf(this), value: LAST_WRITE_WINS_FIELD_NAMES.map((field) => this[field]) }
    }
  }
  return Latest
}

export function opIdsOf(actor: object): ReadonlyArray<string> {
  return Object.keys(actor).filter((name) => name.includes("."))
}

/** Returns an operation id that is unique to this execution, even if the same call executes twice. */
function newOpId(name: string, context: ActorContext): string {
  return `${name}.${Math.floor(context.random() * 1e9).toString(36)}`
}

const KEYS = ["a", "b"]
const THINGS = ["ink", "oak", "rye"]
/**
 * The actions whose argument is drawn from a small shared set of elements, so that concurrent calls conflict.
 * All other actions get a unique argument, so that a stored value identifies the call that assigned it.
 */
const ON_THINGS: ReadonlySet<string> = new Set(["add", "remove", "tally", "forget"])
const ACTS = [
  "count",
  "add",
  "add",
  "remove",
  "tally",
  "tally",
  "forget",
  "title",
  "latest",
  "enable",
  "disable",
]

/** Defines a CRDT workload: its class, the actions to call on it, and its reference model. */
export interface CrdtWorkloadSpec {
  readonly name: string
  readonly kind: Conflicts["kind"]
  readonly classOf: (onError: OnError) => ActorClass
  readonly acts: ReadonlyArray<string>
  readonly model: CrdtModel
}

function workload(of: CrdtWorkloadSpec, onError: OnError): Workload & CrdtWorkloadSpec {
  return {
    ...of,
    name: onError === "keep" ? of.name : `${of.name}-rollback`,
    actorClass: of.classOf(onError),
    determinism: "guarded",
    checkHistory: undefined,
    unmodelled: new Set(),
    invariants: new Map(),
    next(random: Random) {
      const key = random.pick(KEYS)
      if (random.chance(0.25)) return { member: "look", key, args: [] }
      const act = random.pick(of.acts)
      const name = random.bits().toString(36)
      const amount = onError === "rollback" && random.chance(0.2) ? FAILING_AMOUNT : random.integer(1, 9)
      const args = [name, act, ON_THINGS.has(act) ? random.pick(THINGS) : name, amount]
      return { member: "act", key, args }
    },
  }
}

const MERGED: CrdtWorkloadSpec = {
  name: "merged",
  kind: "crdt",
  classOf: mergedClass,
  acts: ACTS,
  model: crdtFieldsModel,
}
const LATEST: CrdtWorkloadSpec = {
  name: "latest",
  kind: "last-write-wins",
  classOf: latestClass,
  acts: LAST_WRITE_WINS_FIELD_NAMES,
  model: lastWriteWinsModel,
}

/** Part of the name of every workload that deletes actors. */
export const DELETING_SUFFIX = "-deleting"

/** Returns the workload with deletions among its actions. `more` are further actions that conflict with them. */
function withDeletions(of: CrdtWorkloadSpec, more: ReadonlyArray<string>): CrdtWorkloadSpec {
  return {
    ...of,
    name: of.name + DELETING_SUFFIX,
    acts: [...of.acts, ...more, DELETE_ACT],
    model: (ops) =>
      of.model(ops.filter(({ deed }) => !ops.some(({ act, saw }) => act === DELETE_ACT && saw.has(deed)))),
  }
}

/** The built-in CRDT workloads without deletions: one per conflict strategy, each with and without rollback. */
export const CRDT_WORKLOADS = {
  crdt: workload(MERGED, "keep"),
  "last-write-wins": workload(LATEST, "keep"),
  "crdt-rollback": workload(MERGED, "rollback"),
  "last-write-wins-rollback": workload(LATEST, "rollback"),
} as const

const DELETING_MERGED = withDeletions(MERGED, ["count", "count", "count", "count", DELETE_ACT])
const DELETING_LATEST = withDeletions(LATEST, LAST_WRITE_WINS_FIELD_NAMES)

/** The same workloads with deletions. A deletion cancels exactly the operations that it has seen. */
export const DELETING_WORKLOADS = {
  crdt: workload(DELETING_MERGED, "keep"),
  "last-write-wins": workload(DELETING_LATEST, "keep"),
  "crdt-rollback": workload(DELETING_MERGED, "rollback"),
  "last-write-wins-rollback": workload(DELETING_LATEST, "rollback"),
} as const

export const ALL_CRDT_WORKLOADS = [...Object.values(CRDT_WORKLOADS), ...Object.values(DELETING_WORKLOADS)]

/** Whether the world of this seed deletes actors. Every fifth one does. */
export function isDeletingSeed(seed: number): boolean {
  return seed % 5 === 2
}
