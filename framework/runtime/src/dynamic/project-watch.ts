import { setTimeout as sleep } from "node:timers/promises"
import { GroupName } from "@lockstep/core"
import {
  checkJetStream,
  type Connection,
  describeGroup,
  type GroupDescriptor,
  listGroups,
  UnknownGroup,
} from "@lockstep/nats"
import { isFoundByName, isNamedByProject } from "../group/group-names.ts"
import { votersOf } from "./agreement.ts"
import type { Api, ApiClass, ApiGroup } from "../description/api.ts"
import { apiClassOf } from "../description/declaration.ts"
import type { ClassDescription } from "../description/description.ts"
import { GroupWatch } from "./group-watch.ts"

/** Interval at which the replicas are asked. An unchanged description costs each of them a reply of one byte. */
const REFRESH_MS = 1000
/** Interval at which the groups are read from the log. */
const LOOKUP_MS = 5000
/** How long a refresh waits for the log, so that an unavailable log delays nobody for long. */
const LOOKUP_WAIT_MS = 500

/** Selects the groups of a project. */
export interface ProjectSelection {
  readonly defaultGroup: GroupName
  readonly groups: ReadonlyArray<string> | undefined
}

/**
 * Finds the groups of a project, and keeps their description up to date. The groups come only from the log's
 * metadata: a replica's own account of its group could name that replica as the only voter.
 */
export class ProjectWatch {
  api: Api = { groups: [], classes: [] }
  readonly #connection: Connection
  readonly #selection: ProjectSelection
  readonly #onChange: () => void
  readonly #watches = new Map<string, GroupWatch>()
  readonly #classes = new WeakMap<ClassDescription, ApiClass>()
  /** The groups whose logs have disappeared, with their classes as far as those were known. */
  readonly #lost = new Map<string, ReadonlyArray<string>>()
  /** The groups that exist, but belong to another project. */
  readonly #foreign = new Set<string>()
  #lookedUpMs = Number.NEGATIVE_INFINITY
  #lookup: Promise<void> | undefined
  #running: Promise<void> = Promise.resolve()
  /** The refresh that follows the running one. */
  #queued: Promise<void> | undefined
  #timer: NodeJS.Timeout | undefined
  #isClosed = false

  /** `onChange` is called when `api` has changed, or a group has been replaced by one of the same name. */
  constructor(connection: Connection, selection: ProjectSelection, onChange: () => void) {
    this.#connection = connection
    this.#selection = selection
    this.#onChange = onChange
  }

  /** Reads the first description. Rejects with LogUnavailable, or with UnknownGroup if the project has no group. */
  async start(): Promise<void> {
    await checkJetStream(this.#connection)
    await this.#lookUp()
    const { defaultGroup, groups } = this.#selection
    if (this.#watches.size === 0)
      throw new UnknownGroup(GroupName(groups?.[0] ?? defaultGroup), await listGroups(this.#connection))
    await this.#enqueue()
    this.#timer = setInterval(() => void this.#enqueue(), REFRESH_MS).unref()
  }

  get servingGroups(): ReadonlyArray<string> {
    if (this.#isClosed) return []
    return this.api.groups.map(({ name }) => name).filter((name) => this.#watches.get(name)?.isServing)
  }

  descriptorOf(group: string): GroupDescriptor | undefined {
    return this.#watches.get(group)?.group
  }

  /** Returns a group without a log that has hosted this class, or may have. */
  lostGroupOf(type: string): string | undefined {
    for (const [name, types] of this.#lost)
      if (types.includes(type) || types.length === 0 || this.#watches.size === 0) return name
    return [...this.#watches.values()]
      .flatMap((watch) => watch.otherGroupOf(type) ?? [])
      .find(
        (name) =>
          !this.#watches.has(name) &&
          !this.#foreign.has(name) &&
          this.#selection.groups?.includes(name) !== false,
      )
  }

  /** Asks the log and the replicas. Concurrent calls share the requests. */
  refresh(): Promise<void> {
    this.#lookedUpMs = Number.NEGATIVE_INFINITY
    return this.#enqueue()
  }

  close(): void {
    this.#isClosed = true
    clearInterval(this.#timer)
    for (const watch of this.#watches.values()) watch.close()
  }

  #enqueue(): Promise<void> {
    return (this.#queued ??= this.#running.then(() => {
      this.#queued = undefined
      return (this.#running = this.#refresh())
    }))
  }

  async #refresh(): Promise<void> {
    const serving = [...this.#watches.values()].filter(({ isServing }) => isServing)
    await this.#ask()
    if (serving.some(({ isServing }) => !isServing)) {
      this.#lookedUpMs = Number.NEGATIVE_INFINITY // its voters may have been replaced
      await this.#ask()
    }
    if (!this.#isClosed) this.#publish()
  }

  async #ask(): Promise<void> {
    if (!this.#isClosed && this.#lookup === undefined && performance.now() >= this.#lookedUpMs + LOOKUP_MS) {
      // The known groups stay in use while the log is unavailable.
      const lookup = this.#lookUp().catch(() => undefined)
      this.#lookup = lookup.finally(() => (this.#lookup = undefined))
      await Promise.race([lookup, sleep(LOOKUP_WAIT_MS, undefined, { ref: false })])
    }
    if (this.#isClosed) return
    await Promise.all(Array.from(this.#watches.values(), (watch) => watch.refresh()))
  }

  async #lookUp(): Promise<void> {
    this.#lookedUpMs = performance.now()
    const names = await listGroups(this.#connection)
    const found = await Promise.all(names.map((name) => this.#readIfMember(GroupName(name))))
    if (this.#isClosed) return
    const members = new Map<string, GroupDescriptor>(found.flatMap((one) => (one ? [[one.group, one]] : [])))
    for (const [name, watch] of this.#watches) {
      const group = members.get(name)
      if (group === undefined)
        this.#lost.set(
          name,
          watch.classes.map((one) => apiClassOf(one, name).name),
        )
      if (group === undefined || !isSameGroup(group, watch.group)) {
        this.#watches.delete(name)
        watch.close()
      } else if (group.partitions >= watch.group.partitions) watch.group = group // operators that overlap may lower the count briefly
    }
    for (const name of members.keys()) this.#lost.delete(name)
    for (const [name, group] of members)
      if (!this.#watches.has(name)) this.#watches.set(name, new GroupWatch(this.#connection, group))
  }

  async #readIfMember(name: GroupName): Promise<GroupDescriptor | undefined> {
    const { defaultGroup, groups } = this.#selection
    if (groups !== undefined) return groups.includes(name) ? describeGroup(this.#connection, name) : undefined
    if (isFoundByName(name, defaultGroup)) return describeGroup(this.#connection, name)
    // A damaged group of another project must not affect this one.
    const group = await describeGroup(this.#connection, name).catch(() => this.descriptorOf(name))
    if (group !== undefined && isNamedByProject(group, defaultGroup, this.#connection)) return group
    if (group !== undefined) this.#foreign.add(name)
    return undefined
  }

  #publish(): void {
    const watches = [...this.#watches.values()].toSorted((a, b) => compare(a.group.group, b.group.group))
    const byName = new Map<string, ApiClass>()
    for (const { group, classes } of watches)
      for (const description of classes) {
        const one = this.#classes.get(description) ?? apiClassOf(description, group.group)
        this.#classes.set(description, one)
        if (!byName.has(one.name) || group.createdFor?.classes.includes(one.name) === true)
          byName.set(one.name, one)
      }
    const [groups, classes] = [
      watches.map(apiGroupOf),
      [...byName.values()].toSorted((a, b) => compare(a.name, b.name)),
    ]
    const old = this.api
    const isSame = classes.length === old.classes.length && classes.every((one, i) => one === old.classes[i])
    if (isSame && JSON.stringify(groups) === JSON.stringify(old.groups)) return
    this.api = { groups, classes }
    this.#onChange()
  }
}

/** Whether two descriptors differ at most by splits, which only add logs. */
export function isSameGroup(one: GroupDescriptor, other: GroupDescriptor): boolean {
  return one.logIds.every((logId, index) => logId === (other.logIds[index] ?? logId))
}

function apiGroupOf({ group, problem }: GroupWatch): ApiGroup {
  const { partitions } = group
  return {
    name: group.group,
    partitions,
    replicas: votersOf(group),
    ...(problem !== undefined && { problem }),
  }
}

function compare(a: string, b: string): number {
  return a < b ? -1 : 1
}
