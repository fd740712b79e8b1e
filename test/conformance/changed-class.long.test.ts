import { crdt, leaderless, LWWRegister, multiMaster, ORMap, PNCounter } from "lockstep"
import { describe, expect, it } from "vitest"
import { HostGroup } from "../groups/hosts.ts"
import { accountIn, deploy, forgetShapes } from "./changed-class.ts"
import { FOUR_MODES } from "./modes.ts"

const plain = () => ({ cents: 0, limits: { daily: 5 } })
const converging = () => ({ cents: new PNCounter(), lines: new ORMap(() => new PNCounter()) })
const refusal = (field: string): RegExp =>
  new RegExp(
    `Account.*\`${field}.*(set the class's version to 2|keep the field|keep both the old and the new field|restore the original type|restore the field's previous type|declare both the old and the new field)`,
  )

describe.each(FOUR_MODES)("a changed class under %s", (name, mode) => {
  const merges = mode.state !== undefined
  const Old = accountIn(mode, plain)
  const changes: ReadonlyArray<readonly [field: string, fields: () => Record<string, unknown>]> = [
    ["cents", () => ({ ...plain(), cents: "0" })],
    ["cents", () => ({ balance: 0, limits: plain().limits })],
    ["limits", () => ({ cents: 0, limits: { daily: 5, weekly: 9 } })],
    merges ? ["cents", () => ({ ...plain(), cents: 1 })] : ["fee", () => ({ ...plain(), fee: 2 })],
    merges ? ["limits", () => ({ cents: 0, limits: { daily: 6 } })] : ["limits", () => ({ cents: 0 })],
  ]

  it("is rejected at restart if it would misread actors, and keeps their data after a valid change", async () => {
    await using group = await HostGroup.start([Old])
    await using client = await group.connect()
    const ada = client.actor(Old, "ada")
    await ada.add("cents", 100)
    await group.stop("r0")
    // A state machine replica with a new disk learns the fields' names from the log, after it has started.
    const retyped = changes.filter(([, fields]) => Object.keys(fields()).join() === "cents,limits")
    const disks = { r0: changes, "new-disk": name === "stateMachine" ? retyped : changes }
    for (const [disk, refused] of Object.entries(disks))
      for (const [field, fields] of refused)
        await expect(
          group.start("r0", { actors: [accountIn(mode, fields)], dataDir: group.dataDir(disk) }),
        ).rejects.toThrow(refusal(field))
    const versions = { version: 2, migrations: { 1: (state: object) => ({ ...state, fee: 2 }) } }
    await deploy(
      group,
      accountIn(mode, () => ({ ...plain(), fee: 2 }), merges ? undefined : versions),
    )
    expect([await ada.read("cents"), await ada.read("fee")]).toEqual([100, 2])
  })
})

describe.each([
  ["multiMaster", multiMaster({ conflicts: crdt() })],
  ["leaderless", leaderless({ n: 3, r: 2, w: 3, conflicts: crdt() })],
])("a changed class under %s with crdt()", (_, mode) => {
  const Old = accountIn(mode, converging)

  it("is rejected if a field is retyped or renamed, even on data from earlier releases", async () => {
    await using group = await HostGroup.start([Old])
    await using client = await group.connect()
    const ada = client.actor(Old, "ada")
    await Promise.all([ada.add("cents", 100), ada.add("lines", 3)])
    if (mode.lacks?.converged === undefined) await client.converged()
    for (const stop of [() => group.stop("r0"), () => forgetShapes(group)]) {
      await stop()
      for (const [field, fields] of [
        ["cents", () => ({ ...converging(), cents: new LWWRegister() })],
        ["cents", () => ({ balance: new PNCounter(), lines: converging().lines })],
        ["lines", () => ({ ...converging(), lines: new ORMap(() => new LWWRegister()) })],
      ] as const)
        await expect(group.start("r0", { actors: [accountIn(mode, fields)] })).rejects.toThrow(refusal(field))
    }
    await group.startAll()
    await deploy(
      group,
      accountIn(mode, () => ({ cents: new PNCounter() })),
    )
    await ada.add("cents", 5)
    await deploy(group, Old)
    expect([await ada.read("cents"), await ada.read("lines")]).toEqual([105, 3])
  })
})
