import { invariant, type Partition, partitioningInRefusal } from "@lockstep/core"
import { PartitionMap } from "@lockstep/replication"
import type { SimulatedClient, SimulatedClientCommand, SimulatedCommandResult } from "../cluster/client.ts"
import type { SimulatedGroup } from "./group.ts"

type Settle = (result: SimulatedCommandResult) => void

/** A client of a whole group. It reads the count when it starts, and afterwards only follows `Moved`. */
export class RoutingClient {
  readonly #group: SimulatedGroup
  readonly #index: number
  #map: PartitionMap
  #restarts = 0
  #pending = 0
  /** The partition that each command was last sent to. Only that one can know its outcome. */
  readonly #sentTo = new Map<string, Partition>()

  /** `index` selects this process's client in the world of each partition. */
  constructor(group: SimulatedGroup, index: number) {
    this.#group = group
    this.#index = index
    this.#map = this.#connect()
  }

  get id(): string {
    return `c${this.#index}-${this.#restarts}`
  }

  get isBusy(): boolean {
    return this.#pending > 0
  }

  invoke(command: SimulatedClientCommand, settle: Settle): void {
    const partition = this.#map.partitionOf(command)
    this.#sentTo.set(command.id, partition)
    this.#pending++
    this.#clientOf(partition).invoke(command, (result) => this.#handle(partition, command, result, settle))
  }

  retry(number: number, command: SimulatedClientCommand, settle: Settle): void {
    const partition = this.#sentTo.get(command.id)
    invariant(partition !== undefined, "a command is sent before it is retried")
    this.#pending++
    this.#clientOf(partition).retry(number, command, (result) =>
      this.#handle(partition, command, result, settle),
    )
  }

  /** Drops all that is sent to this process for some time, so that it repeats its calls. */
  deafen(durationMs: number): void {
    for (const { world } of this.#group.partitions)
      for (const from of ["log", ...world.replicas.map(({ replica }) => replica)]) {
        world.network.cut(from, `c${this.#index}`)
        world.schedule.after(durationMs, "a client hears", () =>
          world.network.restore(from, `c${this.#index}`),
        )
      }
  }

  crash(): void {
    this.#restarts++
    this.#map = this.#connect()
    for (const { index } of this.#group.partitions) this.#clientOf(index).crash()
  }

  #handle(
    partition: Partition,
    command: SimulatedClientCommand,
    result: SimulatedCommandResult,
    settle: Settle,
  ): void {
    this.#pending--
    if (result._tag !== "Settled") return settle(result)
    const { outcome, seq } = result
    const stated =
      outcome._tag === "Refused" && outcome.reason === "Moved" && partitioningInRefusal(outcome.detail)
    if (outcome._tag !== "Refused" && seq !== undefined)
      this.#group.monitor.onExecuted(partition, command, seq)
    if (!stated) return settle(result)
    this.#group.partitions[partition]?.world.count("split: a client follows Moved")
    this.#map.follow(partition, stated)
    invariant(this.#map.partitionOf(command) !== partition, "Moved names another partition")
    this.invoke(command, settle)
  }

  #connect(): PartitionMap {
    const { plan } = this.#group
    return new PartitionMap({
      partitions: this.#group.readPublished(),
      tags: this.#restarts > 0 ? plan.tags : plan.startsWithTags,
    })
  }

  #clientOf(partition: Partition): SimulatedClient {
    const client = this.#group.partitions[partition]?.world.clients[this.#index]
    invariant(client !== undefined, "a client is sent only to partitions that exist")
    return client
  }
}
