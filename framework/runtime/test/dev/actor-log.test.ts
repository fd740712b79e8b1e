import { type ActorContext, Command, Replicated } from "@lockstep/actor"
import { ActorError } from "@lockstep/core"
import { primaryBackup, stateMachine } from "@lockstep/replication"
import { describe, expect, it, onTestFinished, vi } from "vitest"
import { connect } from "../../src/client/connect.ts"
import { ActorLogPrinter } from "../../src/dev/actor-log-printer.ts"
import { develop } from "../../../lockstep/src/develop/development.ts"
import { createInMemoryClient } from "../../src/dev/in-memory.ts"

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })

@Replicated({ name: "Till", version: 1, mode, onError: "rollback" })
class Till {
  total = 0

  @Command()
  add(amount: number, context: ActorContext): number {
    for (let i = 0; i < 2; i++) context.log.info("adding", { amount })
    if (amount < 0) throw new ActorError("Negative")
    return (this.total += amount)
  }
}

@Replicated({ name: "Mailer", version: 1, mode: primaryBackup({ replication: "synchronous" }) })
class Mailer {
  @Command()
  async post({ log }: ActorContext): Promise<void> {
    await Promise.resolve()
    log.error("lost")
  }
}

function captureStderr(): ReadonlyArray<string> {
  const lines: Array<string> = []
  const spy = vi.spyOn(process.stderr, "write").mockImplementation((text) => lines.push(String(text)) > 0)
  onTestFinished(() => spy.mockRestore())
  return lines
}

const added = (amount: number): ReadonlyArray<string> =>
  Array.from({ length: 2 }, () => `INFO  Till("a").add: adding amount=${amount}\n`)

describe("context.log", () => {
  it("prints once under develop(), also when the first replica is down", async () => {
    const printed = captureStderr()
    {
      await using group = await develop([Till, Mailer])
      await using client = await connect({ servers: group.servers })
      await client.actor(Mailer, "m").post()
      await client.actor(Till, "a").add(1)
      await expect(client.actor(Till, "a").add(-1)).rejects.toThrow("Negative")
      await group.hosts[0]?.drain({ deadlineMs: 0 })
      await client.actor(Till, "a").add(2)
    }
    expect(printed).toEqual(['ERROR Mailer("m").post: lost\n', ...[1, -1, 2].flatMap(added)])
  })

  it("prints once in memory", async () => {
    const printed = captureStderr()
    const client = createInMemoryClient([Till, Mailer])
    await client.actor(Till, "a").add(1)
    await client.actor(Mailer, "m").post()
    expect(printed).toEqual([...added(1), 'ERROR Mailer("m").post: lost\n'])
  })
})

describe("the printer of context.log", () => {
  const line = { event: "actor-log", level: "info", type: "T", method: "m", partition: 0, fields: {} }

  it("does not repeat the lines of a replica that is far behind", () => {
    let count = 0
    const printer = new ActorLogPrinter(() => count++)
    for (const replica of ["r0", "r1"])
      for (let seq = 1; seq <= 12_000; seq++) {
        const event = { ...line, message: "", seq, command: `c/1/${seq}` }
        printer.take(replica, event)
      }
    expect(count).toBe(12_000)
  })

  it("keeps control characters and forged lines out of the terminal", () => {
    const printed: Array<string> = []
    const event = { ...line, seq: 0, message: "a\u001B[2J\nINFO  forged" }
    new ActorLogPrinter((text) => printed.push(text)).take("r0", event)
    expect(printed).toEqual(["INFO  T.m: a [2J\n  INFO  forged"])
  })
})
