import { Command, lastWriteWins, leaderless, Query, Replicated } from "lockstep"

/** Each session lives on three replicas. Two have a write before it is answered, and a query asks two: so it meets one that has it. */
@Replicated({
  name: "sessions/Session",
  version: 1,
  onError: "rollback",
  mode: leaderless({ n: 3, r: 2, w: 2, conflicts: lastWriteWins() }),
})
export class Session {
  private page = ""

  @Command()
  visit(page: string): void {
    this.page = page
  }

  @Query()
  lastPage(): string {
    return this.page
  }
}

/** What replicas host. */
export const actors = [Session]
