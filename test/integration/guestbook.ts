import { Command, crdt, multiMaster, ORSet, PNCounter, Query, Replicated } from "lockstep"

/** A guestbook that accepts writes at every site. */
@Replicated({
  name: "test/Guestbook",
  version: 1,
  mode: multiMaster({ conflicts: crdt(), replicas: 3 }),
})
export class Guestbook {
  readonly names = new ORSet<string>()
  /** A signature that is applied twice is counted twice. */
  readonly count = new PNCounter()

  @Command()
  sign(name: string): void {
    this.names.add(name)
    this.count.add()
  }

  @Query()
  read(): { readonly names: ReadonlyArray<string>; readonly count: number } {
    return { names: this.names.values, count: this.count.value }
  }
}

/** The classes that a replica process hosts. */
export const actors = [Guestbook]
