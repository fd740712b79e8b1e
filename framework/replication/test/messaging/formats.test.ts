import { createHash } from "node:crypto"
import { GroupName } from "@lockstep/core"
import { encodeMessagingEntry } from "@lockstep/replication"
import { expect, it } from "vitest"
import { World } from "./world.ts"

// Replicas attest these bytes, and later releases must read them. Never change a pinned value.

const digestOf = (all: ReadonlyArray<Uint8Array>): string =>
  createHash("sha256")
    .update(all.map((bytes) => Buffer.from(bytes).toString("hex")).join())
    .digest("hex")
    .slice(0, 16)

it("keeps the bytes of the outbox's rows, its entries and its packets", () => {
  const world = new World()
  const { near, far } = world
  const packets: Array<Uint8Array> = []
  world.isLost = ({ bytes }) => packets.push(bytes) < 0
  near.client.trace = `00-${"1".repeat(32)}-${"2".repeat(16)}-00`
  near.do("a", { send: [{ fail: "No" }], far: true }, { send: [], options: { every: "1 hour", name: "x" } })
  world.advance(1000)
  near.do("a", { send: [], far: true })
  const entries = [near, far].flatMap(({ log }) => log.entries.map(({ payload }) => payload))
  expect({
    rows: [near, far].map(({ outbox }) => outbox.digest().slice(0, 16)),
    entries: digestOf(entries.filter((payload) => payload[1] === 10)),
    packets: digestOf(packets),
  }).toEqual({
    rows: ["7c9f647bb6de92c4", "128624afacca8b6d"],
    entries: "385101a58b041fba",
    packets: "caa15ed634b5b489",
  })
})

it("keeps the bytes of a lease and a probe", () => {
  const changes = [
    { _tag: "Lease", owner: "o", durationMs: 5 },
    { _tag: "Probe", group: GroupName("g"), tokens: ["t"] },
  ] as const
  const entries = changes.map((change) =>
    encodeMessagingEntry({ _tag: "Change", revision: 1, id: "", change }),
  )
  expect(entries.map((bytes) => bytes.toString("hex")).join()).toMatchInlineSnapshot(
    `"4c0a010301000209016f05,4c0a01030100020a0167010174"`,
  )
})
