import { inspect } from "node:util"
import { Command, type HostEvent, type HostOptions, Replicated, stateMachine } from "lockstep"
import { describe, expect, it, vi } from "vitest"
import { HostGroup } from "../../../../test/groups/hosts.ts"
import { hideKeys, hideKeysInEvent, hideKeysInReport } from "../../src/reports/key-filter.ts"
import type { ReplicaReport } from "../../src/reports/replica-report.ts"

const KEY = 'ada "the first" @example.com'

@Replicated({ name: "shop/User", version: 1, mode: stateMachine({ faults: 0, faultModel: "crash" }) })
class User {
  @Command()
  readClock(): number {
    return performance.now()
  }
}

describe("a replica's events", { timeout: 60_000 }, () => {
  it.each<readonly [string, Partial<HostOptions>, string]>([
    ["hide the key in production", { environment: "production" }, "…"],
    ["show it with traceKeys", { environment: "production", traceKeys: true }, JSON.stringify(KEY)],
    ["show it in development", {}, JSON.stringify(KEY)],
  ])("%s", async (_, options, shown) => {
    const errors: Array<string> = []
    const onEvent = (event: HostEvent): void =>
      void (event.event === "actor-threw" && errors.push(event.error))
    const hosting = { ...options, accept: ["single-copy-log"], onEvent } as const
    await using group = await HostGroup.start([User], { hosting })
    await using client = await group.connect()
    await expect(client.actor(User, KEY).readClock()).rejects.toThrow("Nondeterminism")
    await vi.waitFor(() => expect(errors[0]).toContain(`shop/User(${shown}).readClock`))
  })
})

let isDamaged = false

@Replicated({ name: "Fragile", version: 1, mode: stateMachine({ faults: 0, faultModel: "crash" }) })
class Fragile {
  constructor() {
    if (isDamaged)
      throw new Error("no start", { cause: new Error(`User(${JSON.stringify(KEY)}) is damaged`) })
  }

  @Command()
  touch(): void {}
}

it("the error that ends a replica's start shows a key only with traceKeys", { timeout: 60_000 }, async () => {
  const hosting = {
    environment: "production",
    accept: ["single-copy-log"],
    onEvent: () => undefined,
  } as const
  await using group = await HostGroup.start([Fragile], { hosting })
  await group.stopAll()
  isDamaged = true
  const errorWith = (traceKeys: boolean) => group.start("r0", { traceKeys }).then(String, inspect)
  const hidden = await errorWith(false)
  expect(hidden).toContain("User(…) is damaged")
  expect(hidden).not.toContain("example.com")
  expect(await errorWith(true)).toContain("example.com")
})

describe("the filter of keys", () => {
  it("removes the key and the value of an event, and all of a path but the field", () => {
    const about = { partition: 0, type: "User", key: KEY }
    const overwritten = { event: "overwritten", ...about, field: "iban", value: { iban: "DE02" }, by: "r1" }
    const salvaged = { event: "salvaged", ...about, path: "friends.bob[0]", reason: "is a function" } as const
    expect([overwritten as HostEvent, salvaged].map(hideKeysInEvent)).toEqual([
      { event: "overwritten", partition: 0, type: "User", field: "iban", by: "r1" },
      { event: "salvaged", partition: 0, type: "User", path: "friends…", reason: "is a function" },
    ])
  })

  it("keeps what a class has logged itself", () => {
    const line = { level: "info", message: 'Order("17") is paid', fields: { key: "17" } } as const
    const event = {
      event: "actor-log",
      ...line,
      type: "User",
      method: "pay",
      command: "c",
      partition: 0,
      seq: 1,
    } as const
    expect(hideKeysInEvent({ ...event, key: KEY })).toEqual(event)
  })

  it("hides the key in a run's id and in the path of a Map's value", () => {
    const token = "0123456789abcdef0123"
    expect(hideKeys(`run_${token}_bWFpbiBVc2VyIGFkYQ: users.get("ada") is a function`)).toBe(
      `run_${token}_…: users.get(…) is a function`,
    )
  })

  it("hides the keys of a report's salvages, halt, stuck call and quarantine", () => {
    const call = { type: "User", key: KEY, member: "count" }
    const partition = {
      partition: 0,
      waits: `User(${JSON.stringify(KEY)}) is damaged`,
      halted: { detail: `User(${JSON.stringify(KEY)}) is damaged` },
      stuck: call,
      quarantine: [call],
    }
    const report = { salvages: [{ ...call, path: "friends" }], partitions: [partition] }
    const hidden = JSON.stringify(hideKeysInReport(report as unknown as ReplicaReport)) // has the parts with keys
    expect([hidden.includes("ada"), hidden.match(/"member":"count"/g)?.length]).toEqual([false, 3])
  })
})
