import type { ReplicaId } from "@lockstep/core"
import { type GroupDescriptor, rosterSizeOf } from "@lockstep/nats"
import { type ClassLocation, decodeContract, executorsOf } from "@lockstep/replication"
import { groupEqual, mapAnswers } from "../control/agree.ts"
import type { ClassDescription } from "../description/description.ts"

/** The voters of one partition, and how many must agree. Each roster may have f liars, so a pool is no electorate. */
export interface Electorate {
  readonly voters: ReadonlyArray<ReplicaId>
  readonly needed: number
}

/** Returns the electorate of each partition. `group` must come from the log's metadata. */
export function electoratesOf(
  group: Pick<GroupDescriptor, "replicas" | "rosters" | "createdFor" | "placement">,
): ReadonlyArray<Electorate> {
  const kind = group.createdFor?.mode
  const mayLie = kind === undefined || executorsOf(kind) === "all"
  return group.rosters.map(({ voters }) => ({
    voters,
    needed: mayLie ? Math.min(voters.length, Math.ceil(Math.max(rosterSizeOf(group), voters.length) / 2)) : 1,
  }))
}

/**
 * Derives a group's classes from its replicas' descriptions, in a way that is safe even if some replicas lie.
 *
 * A reader has no class that declares a fault model. In a state machine it therefore needs as many equal
 * descriptions as the largest quorum (f+1) that a roster of this size can have. One of them is then from a correct
 * replica. The other modes tolerate no lies, so the most common description counts.
 *
 * Each class is decided alone, and stays as it is until enough replicas agree on a change. A rolling upgrade
 * therefore never leaves a reader without a description.
 */
export class DescriptionAgreement {
  /** For each replica, its classes as JSON text by name. */
  readonly #stated = new Map<ReplicaId, ReadonlyMap<string, string>>()
  readonly #elsewhere = new Map<ReplicaId, ReadonlyArray<ClassLocation>>()
  readonly #agreed = new Map<string, { readonly text: string; readonly description: ClassDescription }>()

  /** The agreed classes. A class is the same object for as long as its description is the same. */
  get classes(): ReadonlyArray<ClassDescription> {
    return Array.from(this.#agreed.values(), ({ description }) => description)
  }

  /** Records a replica's description. Returns false if the bytes are malformed. */
  state(replica: ReplicaId, bytes: Uint8Array): boolean {
    const { classes, elsewhere = [] } = decodeContract(bytes) ?? {}
    if (classes === undefined) return false
    try {
      this.#stated.set(replica, new Map(classes.map((one) => [one.name, JSON.stringify(one)])))
    } catch {
      return false // nested too deeply
    }
    this.#elsewhere.set(replica, elsewhere)
    return true
  }

  /** Forgets the description of a replica that has stopped, because it may come back with another. */
  markAbsent(replica: ReplicaId): void {
    this.#stated.delete(replica)
  }

  /** Whether a majority of the voters have sent equal descriptions, so that the others cannot change the result. */
  isSettled({ voters, needed }: Electorate, replied: ReadonlySet<ReplicaId>): boolean {
    const stated = this.#statedBy(voters.filter((voter) => replied.has(voter)))
    const [most] = tally(mapAnswers(stated, (classes) => [...classes.values()].join()))
    return (most?.count ?? 0) >= Math.max(needed, Math.floor(voters.length / 2) + 1)
  }

  /** Updates the agreed classes. Returns why there are none, or undefined. */
  decide({ voters, needed }: Electorate): string | undefined {
    const stated = this.#statedBy(voters)
    for (const name of new Set([
      ...this.#agreed.keys(),
      ...[...stated.values()].flatMap((classes) => Array.from(classes.keys())),
    ])) {
      const [texts, current = NO_CLASS] = [
        mapAnswers(stated, (classes) => classes.get(name) ?? NO_CLASS),
        this.#agreed.get(name)?.text,
      ]
      const text = winnerOf(texts, { current, needed })
      if (text === NO_CLASS) this.#agreed.delete(name)
      else if (text !== undefined && text !== current)
        this.#agreed.set(name, { text, description: JSON.parse(text) })
    }
    if (this.#agreed.size > 0) return undefined
    const missing = voters.filter((voter) => !this.#stated.has(voter))
    const cause =
      missing.length === 0
        ? "their descriptions differ"
        : `${missing.join(", ")} ${missing.length === 1 ? "is" : "are"} down`
    return `${needed} of its replicas must describe the classes${needed > 1 ? " alike" : ""}, but ${cause}`
  }

  /** Returns the other group in which enough voters locate a class. */
  otherGroupOf(type: string, { voters, needed }: Electorate): string | undefined {
    const stated = new Map(voters.map((voter) => [voter, this.#elsewhere.get(voter)]))
    const groups = mapAnswers(stated, (classes) => classes?.find(({ name }) => name === type)?.group)
    return tally(groups).find(({ count }) => count >= needed)?.text
  }

  /** Keeps the order of `voters`, which breaks ties. */
  #statedBy(voters: ReadonlyArray<ReplicaId>): ReadonlyMap<string, ReadonlyMap<string, string>> {
    return mapAnswers(new Map(voters.map((voter) => [voter, voter])), (voter) => this.#stated.get(voter))
  }
}

/** Returns the replicas that vote in any partition. */
export function votersOf({ rosters }: Pick<GroupDescriptor, "rosters">): ReadonlyArray<ReplicaId> {
  return [...new Set(rosters.flatMap(({ voters }) => voters))]
}

/** The statement of a replica that does not host a class. */
const NO_CLASS = ""

/** Returns the most common text, if it has enough support. In a tie, the current one wins, and then a class. */
function winnerOf(
  texts: ReadonlyMap<string, string>,
  { current, needed }: { readonly current: string; readonly needed: number },
): string | undefined {
  const counts = tally(texts)
  const tied = counts
    .filter(({ count }) => count >= needed && count === counts[0]?.count)
    .map(({ text }) => text)
  return (
    tied.find((text) => text === current && text !== NO_CLASS) ??
    tied.find((text) => text !== NO_CLASS) ??
    tied[0]
  )
}

function tally(
  texts: ReadonlyMap<string, string>,
): ReadonlyArray<{ readonly text: string; readonly count: number }> {
  return groupEqual(texts, Object.is)
    .map(({ first, replicas }) => ({ text: first, count: replicas.size }))
    .toSorted((a, b) => b.count - a.count)
}
