import { setTimeout as sleep } from "node:timers/promises"
import { host } from "lockstep"
import { actors } from "./solo.ts"

/**
 * One replica in its own process, with or without a data directory. The standard replica program does not
 * report resident actors, so this one does. Needs --expose-gc, and replies to each message with its memory
 * use.
 */
const [, , servers = "", dataDir = "", actorBytesMax = ""] = process.argv
const replica = await host({
  servers,
  replica: "r0",
  actors,
  determinism: "guarded",
  ...(dataDir !== "" && { dataDir }),
  ...(actorBytesMax !== "" && { actorBytesMax: Number(actorBytesMax) }),
  onEvent: ({ event, ...rest }) => {
    if (["halted", "failed", "checkpoint-failed"].includes(event))
      process.stderr.write(`${event} ${JSON.stringify(rest)}\n`)
  },
})

/** The replica's progress and memory use. */
export interface MemoryUse {
  readonly applied: number
  readonly durable: number
  readonly actors: number
  readonly resident: number
  readonly rssBytes: number
  readonly heapBytes: number
  readonly externalBytes: number
}

async function held(options: { readonly collected: boolean }): Promise<MemoryUse> {
  // Memory freed by the first collection is returned to the system only gradually.
  for (let i = 0; options.collected && i < 3; i++) {
    globalThis.gc?.()
    await sleep(50)
  }
  const { rss, heapUsed, external } = process.memoryUsage()
  const [status] = replica.status
  if (status === undefined) throw new Error("the group has no partition")
  const { applied, durable, actors: size, resident } = status
  return {
    applied,
    durable,
    actors: size,
    resident,
    rssBytes: rss,
    heapBytes: heapUsed,
    externalBytes: external,
  }
}

process.on("message", (options: { readonly collected: boolean }) => {
  void held(options).then((answer) => process.send?.(answer))
})
process.on("disconnect", () => process.exit(0))
process.send?.("ready")
