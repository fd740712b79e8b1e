import { type ActorDefinition, defineActors } from "@lockstep/actor"
import { ClientId, decode, Partition } from "@lockstep/core"
import {
  decodeEventReply,
  EventServer,
  type EventServerOutput,
  KeySubscriber,
  Watcher,
} from "@lockstep/replication"
import { decodeEventPoll } from "../../src/messaging/events/poll.ts"
import { Agent } from "./agent.ts"
import type { EventReplica, EventRig } from "./event-rig.ts"

type Voter = Pick<EventReplica, "served" | "tamper">
type Group = Pick<EventRig, "nowMs" | "logId" | "roster"> & {
  partitions: ReadonlyArray<ReadonlyArray<Voter>>
}

/** One client's watcher, and the event servers of one partition's voters. */
export class WatchRig {
  readonly watcher: Watcher
  /** The event servers, by their voter's index. Deleting a server restarts it. */
  readonly servers = new Map<number, EventServer>()
  /** The voters that drop the polls of watches, as earlier versions do. */
  old: ReadonlyArray<number> = []
  /** The size of all polls and replies. */
  bytes = 0
  /** The number of partitions to which the watcher has asked to expand. */
  expansion: number | undefined
  readonly #group: Group
  readonly #definitions: ReadonlyMap<string, ActorDefinition>

  constructor(group: Group, partition = 0, definitions = defineActors([Agent]), partitions?: number) {
    const [{ logId, roster }, [type = ""]] = [group, definitions.keys()]
    let ids = 0
    this.#group = group
    this.#definitions = definitions
    this.watcher = new Watcher({
      client: ClientId("reader--rqhmv"),
      type,
      partition: Partition(partition),
      logId,
      roster,
      partitions,
      nextId: () => ++ids,
    })
  }

  /** Creates a consumer, and lets it read what there is. */
  subscribe(key: string, after?: string) {
    const consumer = this.add(key, after)
    this.run()
    return consumer
  }

  add(key: string, after?: string) {
    const read = (): void => {
      if (consumer.isPaused) return
      for (let next = subscriber.take(); next !== undefined; next = subscriber.take()) {
        consumer.received.push({ event: decode(next.event), cursor: next.cursor })
        consumer.events.push(decode(next.event))
      }
      subscriber.ask()
    }
    const logIds = this.#group.partitions.map(() => this.#group.logId)
    const subscriber: KeySubscriber = new KeySubscriber({
      type: "Agent",
      key,
      after,
      logIds,
      watcher: this.watcher,
      quorumOf: () => 2,
      onChange: read,
    })
    const consumer = {
      subscriber,
      read,
      isPaused: false,
      events: Array<unknown>(),
      received: Array<{ event: unknown; cursor: string }>(),
    }
    read()
    return consumer
  }

  /** Returns the bytes that were sent meanwhile. */
  run(ms = 500): number {
    const [group, { watcher, bytes }] = [this.#group, this]
    for (let left = ms; left > 0; left -= 50) {
      const nowMs = (group.nowMs += 50)
      for (const index of this.servers.keys())
        this.#serve(index, (server, { served }) => server.poll(served, nowMs))
      for (const output of watcher.poll(nowMs))
        if (output._tag === "Refresh")
          watcher.handle({ ...output, _tag: "Roster", roster: group.roster }, nowMs)
        else if (output._tag === "Expand") this.expansion = output.stated.partitions
        else this.#send(Number(output.replica.slice(1)), output.bytes)
    }
    return this.bytes - bytes
  }

  #send(index: number, bytes: Uint8Array): void {
    this.bytes += bytes.length
    if (this.old.includes(index) && decodeEventPoll(bytes)?._tag === "Watch") return
    this.#serve(index, (server, { served }) => server.handle(bytes, served, this.#group.nowMs))
  }

  #serve(index: number, act: (server: EventServer, voter: Voter) => ReadonlyArray<EventServerOutput>): void {
    const [{ partition }, { logId, partitions, nowMs }] = [this.watcher, this.#group]
    const voter = partitions[partition]?.[index]
    if (voter === undefined) return
    const server =
      this.servers.get(index) ??
      new EventServer({ partition, logId, definitions: this.#definitions, callers: "named" })
    this.servers.set(index, server)
    for (const { bytes } of act(server, voter)) {
      if (bytes.length > 256 * 1024) throw new Error("a client would drop a reply of this size")
      this.bytes += bytes.length
      const honest = decodeEventReply(bytes)
      const reply = honest && voter.tamper(honest)
      if (reply !== undefined) this.watcher.handle({ _tag: "Reply", from: `r${index}`, reply }, nowMs)
    }
  }
}
