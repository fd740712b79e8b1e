import { type Action, type SendAction } from "@lockstep/actor"
import { GroupName, Partition, ReplicaId } from "@lockstep/core"
import { DEFAULT_MESSAGING_LIMITS, type Delivery, TransactionalOutbox } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import type { DeliveryResult } from "../../src/outbox/outbox.ts"
import { stablePartOf } from "../../src/outbox/stable-id.ts"

const MIB = 1024 * 1024
const [OWN, FAR] = [GroupName("own"), GroupName("far")]
const LIMITS = { ...DEFAULT_MESSAGING_LIMITS, classBacklogBytes: MIB, partitionBacklogBytes: 2 * MIB }
const FAILED: DeliveryResult = { actions: undefined, failure: { code: "Broke", detail: "" } }

/** An outbox whose handlers are functions. Each call of `step` is one log entry, a second after the last. */
class Rig {
  semantics = 4
  outbox = this.#create()
  handlers: Record<string, (delivery: Delivery) => DeliveryResult | ReadonlyArray<Action>> = {}
  /** The number of handlers that have run, by class. */
  readonly handled: Record<string, number> = {}
  #nowMs = 0

  constructor() {
    const links = [{ group: FAR, partitions: 1, quorum: 1, classes: [] }]
    this.change({ _tag: "Link", links })
    this.change({ _tag: "Limits", limits: LIMITS })
  }

  get letters() {
    return [...this.outbox.deadLetters()]
  }

  step(work?: () => void): void {
    const { outbox } = this
    outbox.begin((this.#nowMs += 1000))
    outbox.scheduler.fireDue()
    work?.()
    for (const delivery of outbox.takeReady(outbox.settings.limits.perEntry)) {
      const { type } = delivery.message
      const result = this.handlers[type]?.(delivery) ?? []
      this.handled[type] = (this.handled[type] ?? 0) + 1
      outbox.complete(delivery, "failure" in result ? result : { actions: result, failure: undefined })
    }
    outbox.seal()
  }

  steps(count: number): void {
    for (let i = 0; i < count; i++) this.step()
  }

  command(type: string, actions: ReadonlyArray<Action>): void {
    this.step(() => this.outbox.record({ type, key: "a", trace: undefined, hops: 0 }, actions))
  }

  change(
    change: (Parameters<TransactionalOutbox["operatorChanges"]["apply"]>[0] & { _tag: "Change" })["change"],
  ): void {
    const revision = this.outbox.settings.revision + 1
    this.step(() => this.outbox.operatorChanges.apply({ _tag: "Change", revision, id: "", change }))
  }

  /** Replaces the outbox with one that has loaded its rows in reverse. Works once. */
  reload(): void {
    const rows = this.outbox.takeChanges().toReversed()
    this.outbox = this.#create()
    for (const row of rows) this.outbox.load(row.key, row.encode())
  }

  #create(): TransactionalOutbox {
    const place = { group: OWN, partition: Partition(0), partitions: 1, logId: "log", quorum: 1 }
    return new TransactionalOutbox({ ...place, definitions: new Map(), semantics: () => this.semantics })
  }
}

function sends(count: number, type: string, fields: Partial<SendAction> = {}): ReadonlyArray<SendAction> {
  const send = { group: OWN, type, key: "a", member: "run", args: Buffer.alloc(4), timer: undefined }
  return Array.from({ length: count }, () => ({ _tag: "Send", ...send, ...fields }))
}

function called(actions: ReadonlyArray<Action>): Action {
  return { _tag: "Called", type: "Callee", key: "a", actions }
}

const LARGE = { args: Buffer.alloc(1000) }
const once = (dueMs: number) => ({ timer: { dueMs, everyMs: 0, name: "" } })
const EVERY_SECOND = { timer: { dueMs: 0, everyMs: 1000, name: "beat" } }

describe("a full backlog", () => {
  it("drains by itself, but not under version 3 of the execution rules", () => {
    const rig = new Rig()
    rig.semantics = 3
    rig.command("News", sends(3000, "Reader", LARGE))
    expect([rig.outbox.dueMs, rig.handled]).toEqual([undefined, {}])
    rig.semantics = 4
    expect(rig.outbox.dueMs).toBe(0)
    rig.steps(3)
    expect([rig.handled, rig.outbox.backlog.bytes, rig.letters]).toEqual([{ Reader: 3000 }, 0, []])
  })

  it("loses no message of handlers that each send one", () => {
    const rig = new Rig()
    rig.handlers["Reader"] = () => sends(1, "Counter")
    rig.command("Reader", sends(5000, "Reader"))
    rig.steps(10)
    expect([rig.handled, rig.letters]).toEqual([{ Reader: 5000, Counter: 5000 }, []])
  })

  it("lets another class's timer run in the entry in which it is due", () => {
    const rig = new Rig()
    rig.command("Busy", sends(10_000, "Busy", once(0)))
    rig.command("News", sends(10_000, "Reader"))
    rig.command("Seat", sends(1, "Seat", once(0)))
    rig.step()
    expect(rig.handled["Seat"]).toBe(1)
  })

  it("holds only the class whose channel does not deliver, and loses nothing", () => {
    const rig = new Rig()
    rig.handlers["Relay"] = () => sends(2, "Far", { ...LARGE, group: FAR })
    for (let i = 0; i < 4; i++) rig.command("Shop", sends(500, "Relay"))
    rig.command("Seat", sends(1, "Seat", once(0)))
    rig.step()
    const { outbox } = rig
    expect([outbox.policy.isHeld("Relay"), outbox.dueMs, rig.handled["Seat"]]).toEqual([true, undefined, 1])
    expect([outbox.acceptsBatches, outbox.backlog.bytes < 3 * MIB]).toEqual([true, true])
    const to = { group: FAR, partition: Partition(0) }
    for (let i = 0; i < 4; i++) {
      const number = outbox.outbound.get(to)?.last.number ?? 0
      rig.step(() => outbox.applyVoterEntry({ _tag: "Ack", to, number }, ReplicaId("r0")))
    }
    expect([rig.handled["Relay"], rig.letters]).toEqual([2000, []])
  })
})

describe("a message that waits for long", () => {
  it("retains no shared buffer in a queue, a channel or a dead letter, also after a restart", () => {
    const rig = new Rig()
    const pooled = { args: Buffer.from("args") }
    rig.handlers["Broken"] = () => FAILED
    rig.command("Shop", [
      ...sends(1, "Broken", pooled),
      ...sends(1, "Far", { group: FAR }),
      ...sends(1500, "Reader", pooled),
    ])
    const retained = () => {
      const batch = rig.outbox.outbound.batch({ group: FAR, partition: Partition(0) }, 1)
      const messages = [rig.letters[0]?.delivery, [...rig.outbox.waiting()].at(-1)].map(
        (one) => one?.message.args,
      )
      return Math.max(...[batch?.bytes, ...messages].map((bytes) => bytes?.buffer.byteLength ?? Infinity))
    }
    expect(retained()).toBeLessThan(200)
    rig.reload()
    expect(retained()).toBeLessThan(200)
  })
})

it("equal messages of a transaction's calls get different stable ids", () => {
  const [rig, ids] = [new Rig(), new Set<string>()]
  rig.handlers["Payer"] = () => [...sends(1, "Mail"), called(sends(1, "Mail")), called(sends(1, "Mail"))]
  rig.handlers["Mail"] = (delivery) => (ids.add(stablePartOf(delivery)), [])
  rig.command("Payer", sends(1, "Payer"))
  expect([...ids].map(({ length }) => length)).toEqual([24, 24, 24])
})

describe("handlers that multiply", () => {
  it.each([
    ["messages", sends(3, "Member")],
    ["timers in the past", sends(3, "Member", once(0))],
    ["callees' messages", [called(sends(1, "Member")), called([called(sends(2, "Member"))])]],
  ])("their %s end in a bounded number of dead letters", (_name, actions) => {
    const rig = new Rig()
    rig.handlers["Member"] = () => actions
    rig.command("Member", sends(1, "Member"))
    let bytesMax = 0
    for (let i = 0; i < 40; i++) {
      rig.step()
      bytesMax = Math.max(bytesMax, rig.outbox.backlog.bytes)
    }
    expect([rig.outbox.inboxSize, rig.outbox.timers.size]).toEqual([0, 0])
    expect([bytesMax < 2.1 * MIB, rig.outbox.backlog.bytes < 0.3 * MIB]).toEqual([true, true])
    const sent = 1 + 3 * (rig.handled["Member"] ?? 0)
    const buried = rig.letters.reduce((sum, { delivery }) => sum + 1 + delivery.message.missed, 0)
    expect(buried).toBe(sent - (rig.handled["Member"] ?? 0))
    expect(new Set(rig.letters.map(({ code }) => code))).toEqual(new Set(["BacklogFull", "Discarded"]))
  })

  it("their delayed timers stay within the limit", () => {
    const rig = new Rig()
    let dueMs = 4000
    rig.handlers["Member"] = () => sends(3, "Member", once(dueMs))
    rig.command("Member", sends(1, "Member"))
    for (; dueMs < 20_000;) {
      dueMs += 1000
      rig.step()
    }
    expect(rig.outbox.timers.sizes.bytes).toBeLessThan(2.1 * MIB)
    expect(rig.letters[0]).toMatchObject({ code: "BacklogFull" })
  })
})

describe("the dead letters of a recurring timer", () => {
  it("are merged, also with those that version 3 of the execution rules has left", () => {
    const rig = new Rig()
    rig.semantics = 3
    rig.handlers["Clock"] = () => FAILED
    rig.command("Clock", sends(1, "Clock", { timer: { ...EVERY_SECOND.timer, dueMs: 4000 } }))
    rig.steps(3)
    const numbers = rig.letters.map(({ delivery }) => delivery.number)
    expect(numbers).toHaveLength(3)
    rig.reload()
    rig.semantics = 4
    rig.steps(7)
    expect(rig.letters).toMatchObject([{ delivery: { number: numbers[0], message: { missed: 9 } } }])
  })
})
