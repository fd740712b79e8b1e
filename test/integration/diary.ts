import type { ReplicationMode } from "@lockstep/replication"
import { type ActorContext, Command, Query, Replicated } from "lockstep"

export type DiaryEvent = { readonly type: "wrote"; readonly line: string } | { readonly type: "read" }

/** Returns a class that emits an event for each command, and that only the caller `shop` may query. */
export function diaryIn(mode: ReplicationMode, group = "main") {
  @Replicated({ name: "Diary", version: 1, mode, group, messaging: true, onError: "rollback" })
  class Diary {
    lines = 0

    @Command()
    write(lines: ReadonlyArray<string>, context: ActorContext<DiaryEvent>): number {
      for (const line of lines) context.emit({ type: "wrote", line })
      if (lines.includes("")) throw new Error("a line is empty")
      return (this.lines += lines.length)
    }

    @Query({ allow: ["shop"] })
    count(): number {
      return this.lines
    }
  }
  return Diary
}

/** Returns the next `count` values, and leaves the iterator open. */
export async function take<Value>(iterable: AsyncIterable<Value>, count: number): Promise<Array<Value>> {
  const [iterator, values] = [iterable[Symbol.asyncIterator](), new Array<Value>()]
  while (values.length < count) {
    const next = await iterator.next()
    if (next.done === true) break
    values.push(next.value)
  }
  return values
}

export function linesOf(received: ReadonlyArray<{ readonly event: DiaryEvent }>): ReadonlyArray<string> {
  return received.map(({ event }) => (event.type === "wrote" ? event.line : ""))
}
