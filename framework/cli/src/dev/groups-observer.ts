import { type GroupOverview, type GroupsObserver, observeGroups } from "@lockstep/operator/readers"

/** Observes the groups of `lockstep dev`, which a reload may add or remove. */
export class DevGroupsObserver implements GroupsObserver {
  readonly #servers: string
  #observer: GroupsObserver | undefined
  #names: ReadonlyArray<string> = []

  constructor(servers: string) {
    this.#servers = servers
  }

  /** Switches to these groups, unless they are observed already. */
  async follow(names: ReadonlyArray<string>): Promise<void> {
    if (names.join() === this.#names.join()) return
    const before = this.#observer
    this.#observer = await observeGroups(
      names.map((group) => ({ servers: this.#servers, group, patienceMs: 1000 })),
    )
    this.#names = names
    await before?.[Symbol.asyncDispose]()
    await this.#observer.look() // the first poll subscribes to votes
  }

  async look(): Promise<ReadonlyArray<GroupOverview>> {
    if (this.#observer === undefined) throw new Error("The replicas are starting.")
    return this.#observer.look()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#observer?.[Symbol.asyncDispose]()
  }
}
