import { Command, lastWriteWins, leaderless, Query, Replicated } from "lockstep"

/**
 * A session is stored on three replicas. A write waits for two and a query reads two, so every query reaches
 * a replica that has the write.
 */
@Replicated({ name: "sessions/Session", mode: leaderless({ n: 3, r: 2, w: 2, conflicts: lastWriteWins() }) })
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

/** The classes that a replica hosts. */
export const actors = [Session]
