import { setImmediate as turn } from "node:timers/promises"
import {
  bytesOf,
  decode,
  encode,
  type LockstepError,
  NO_VALUES,
  NoQuorum,
  OpaqueValue,
  type Outcome,
  Partition,
  ReplicaId,
  sliceOf,
} from "@lockstep/core"
import {
  DEFAULT_CLIENT_LIMITS,
  primaryBackup,
  type ReplicationMode,
  stateMachine,
} from "@lockstep/replication"
import { expect, it } from "vitest"
import type { PendingCall } from "../../src/client/pending-call.ts"
import { WireFormGate } from "../../src/client/wire-form-gate.ts"

const YES: Outcome = { _tag: "Returned", value: true }
const NO: Outcome = { _tag: "Refused", reason: "UnknownMethod", detail: "" }
const [UNSORTED, KEPT, SORTED] = [{ z: 1, a: 2 }, '{"z":1,"a":2}', '{"a":2,"z":1}']
const VOTERS = ["r0", "r1", "r2"].map((name) => ReplicaId(name))

class Rig {
  readonly sent: Array<string> = []
  readonly errors: Array<LockstepError> = []
  readonly probes: Array<(answer: Outcome | LockstepError) => void> = []
  readonly gate: WireFormGate
  oldCount = 0

  constructor(mode: ReplicationMode = stateMachine({ faults: 1, faultModel: "byzantine" })) {
    const supportOf = () => ({
      voters: VOTERS,
      absent: [],
      lacking: VOTERS.slice(0, this.oldCount),
      having: VOTERS.slice(this.oldCount),
    })
    this.gate = new WireFormGate({
      mode,
      partition: Partition(0),
      limits: { ...DEFAULT_CLIENT_LIMITS, commandsMax: 3 },
      contracts: { supportOf, awaitCurrent: async () => undefined },
      probe: () => new Promise((resolve) => void this.probes.push(resolve)),
      submit: (calls) =>
        void this.sent.push(...calls.map(({ args }) => JSON.stringify(decode(bytesOf(args))))),
      flush: () => undefined,
      fail: (_, error) => void this.errors.push(error),
    })
  }

  call(value: unknown, laterMs = 0): Promise<void> {
    const callee = { definition: { type: "Till" }, member: { name: "pay" }, key: "a" }
    const call = { type: "Till", callee, args: sliceOf(encode(value, "value", NO_VALUES.wire)) }
    this.gate.pass([call as PendingCall], performance.now() + laterMs)
    return turn()
  }

  answer(answer: Outcome | LockstepError): Promise<void> {
    this.probes.at(-1)?.(answer)
    return turn()
  }
}

it("probes once, before the first new tag, and keeps the order of calls", async () => {
  const rig = new Rig()
  for (const value of [1, UNSORTED, 2]) await rig.call(value)
  expect(rig.sent).toEqual(["1"])
  await rig.answer(YES)
  await rig.call(UNSORTED)
  expect([rig.sent, rig.probes.length]).toEqual([["1", KEPT, "2", KEPT], 1])
})

it("sends the old form, refuses values, and notices an upgrade", async () => {
  const rig = new Rig()
  for (const value of [UNSORTED, new OpaqueValue("Money", 1)]) await rig.call(value)
  await rig.answer(NO)
  await rig.call(UNSORTED)
  await rig.call(UNSORTED, 3000)
  await rig.answer(YES)
  expect([rig.sent, rig.probes.length]).toEqual([[SORTED, SORTED, KEPT], 2])
  expect(rig.errors).toMatchObject([{ name: "InvalidArgument" }])
})

it("without a log, sends the old form while any voter needs it", async () => {
  const rig = new Rig(primaryBackup({ replication: "synchronous" }))
  await rig.call(UNSORTED)
  rig.oldCount = 1
  rig.gate.review()
  await rig.call(UNSORTED)
  expect([rig.sent, rig.probes]).toEqual([[KEPT, SORTED], []])
})

it("fails a call as unsent if its probe has no answer", async () => {
  const rig = new Rig()
  await rig.call(UNSORTED)
  const command = { partition: 0, session: 1, number: 0 }
  await rig.answer(new NoQuorum({ needed: 2, testimonies: [], missing: VOTERS, command, seq: 5, detail: "" }))
  expect(rig.errors).toMatchObject([{ name: "NoQuorum", tookEffect: "no", command: undefined }])
})

it("holds a limited number of calls, and gives them up once when it closes", async () => {
  const rig = new Rig()
  for (const value of [UNSORTED, 1, 2, 3]) await rig.call(value)
  rig.gate.close()
  await rig.answer(YES)
  expect([rig.sent, rig.errors, rig.gate.heldCount]).toMatchObject([
    [KEPT, "1", "2"],
    [{ name: "Overloaded" }],
    0,
  ])
})
