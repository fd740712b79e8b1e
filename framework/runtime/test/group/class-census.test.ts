import { setTimeout as sleep } from "node:timers/promises"
import { openConnection, startServer } from "@lockstep/nats"
import { afterAll, describe, expect, it } from "vitest"
import { describeClassData } from "../../src/classes/class-data.ts"
import { CLASS_CENSUS } from "../../src/control/questions.ts"
import { ask } from "../../src/control/ask.ts"
import { serve } from "../../src/control/serve.ts"
import { takeClassCensus } from "../../src/group/class-census.ts"
import { serveClassCensus } from "../../src/host/partition-data.ts"

const server = await startServer()
const connection = await openConnection({ servers: server.url, name: "test" })
afterAll(async () => {
  await connection.close()
  await server.stop()
})

const classes = [{ type: "Coupon", actors: 1_000_000, messages: 0, timers: 0, deadLetters: 0, runs: 0 }]
const answer = { classes, shapes: [], stored: [] }

it("waits for a replica that needs seconds to count a class", async () => {
  const place = { connection, group: "slow" }
  const late = sleep(3000, answer)
  serve(CLASS_CENSUS, { ...place, replica: "r0" }, () => answer)
  serve(CLASS_CENSUS, { ...place, replica: "r1" }, () => late)
  const census = await takeClassCensus(place, { types: ["Coupon"], replicas: ["r0", "r1"], quorum: 2 })
  expect(census).toMatchObject({ classes, replicas: ["r0", "r1"] })
})

it("reports a class's data although fewer replicas than the quorum answer", async () => {
  const place = { connection, group: "few" }
  serve(CLASS_CENSUS, { ...place, replica: "r0" }, () => answer)
  const census = await takeClassCensus(place, { types: [], others: ["Coupon"], replicas: ["r0"], quorum: 2 })
  expect(census.classes).toEqual(classes)
})

describe("a replica that counts a removed class", () => {
  const replicas = ["r0"]

  function start(group: string, keysIn: (bucket: number, type: string) => Array<string>) {
    const actors = {
      read: () => undefined,
      keysOf: (type: string) => (bucket: number) => keysIn(bucket, type),
    }
    const status = { caughtUp: true, stored: () => actors }
    const setup = {
      connection,
      group: { group, partitions: 1, logIds: ["log"] },
      replica: "r0",
      definitions: new Map(),
      history: { removed: ["Coupon"], removedShapes: [] },
    }
    serveClassCensus(setup as never, { all: [{ partition: 0, live: true, status }] } as never) // a census reads only these fields
    const options = { types: [], others: ["Coupon"], replicas, quorum: 1 }
    return { status, count: async () => (await takeClassCensus({ connection, group }, options)).classes }
  }

  it("handles other events meanwhile, and ignores repeated requests", async () => {
    const events: Array<string> = []
    const { count } = start("busy", (bucket, type) => {
      if (bucket !== 100 && bucket !== 101) return []
      events.push(`bucket ${bucket}`)
      if (bucket === 101) return type === "Coupon" ? ["a"] : []
      setTimeout(() => events.push("timer"))
      block(CLASS_CENSUS.resendMs)
      return []
    })
    expect(await count()).toMatchObject([{ actors: 1 }])
    // The outbox, the actors and their fields each take one scan.
    const scan = ["bucket 100", "timer", "bucket 101"]
    expect(events.slice(0, 9)).toEqual([...scan, ...scan, ...scan])
  })

  it("stops at 100,000 actors, and says that there may be more", async () => {
    const keys = Array.from({ length: 999 }, (_, index) => `k${index}`)
    let last = 0
    const { count } = start("large", (bucket, type) => {
      if (type !== "Coupon") return []
      last = Math.max(last, bucket)
      return keys
    })
    expect((await count()).map((data) => describeClassData(data))).toEqual(["at least 100000 actors"])
    expect(last).toBe(100)
  })

  it("gives no answer if it falls behind meanwhile, and answers once it has caught up", async () => {
    let hasFallenBehind = false
    const { status, count } = start("behind", (bucket, type) => {
      if (!hasFallenBehind) {
        setTimeout(() => (status.caughtUp = false))
        block(50)
      }
      hasFallenBehind = true
      return status.caughtUp && type === "Coupon" && bucket === 7 ? ["a"] : []
    })
    const answers = await ask(CLASS_CENSUS, { connection, group: "behind" }, [], {
      replicas,
      timeoutMs: 1000,
    })
    expect(answers.size).toBe(0)
    await expect.poll(() => status.caughtUp).toBe(false)
    status.caughtUp = true
    expect(await count()).toMatchObject([{ actors: 1 }])
  })
})

function block(ms: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms)
}
