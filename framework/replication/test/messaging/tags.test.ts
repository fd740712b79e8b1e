import { defineActors } from "@lockstep/actor"
import { ClientId, GroupName, Ownership, Partition } from "@lockstep/core"
import { decode, encode } from "@lockstep/core/codec"
import { expect, it } from "vitest"
import { refusalOf } from "../../src/messaging/events/served.ts"
import { isNewInRules4 } from "../../src/outbox/entry.ts"
import { type Link, linkCodec } from "../../src/outbox/settings.ts"
import { Agent } from "./agent.ts"

const plain: Link = { group: GroupName("g"), partitions: 4, quorum: 2, classes: [] }

it.for([
  [plain, "0167040200"],
  [{ ...plain, tags: true }, "016700040200"],
] as const)("the link %j has pinned bytes, which rules 3 read only without tags", ([link, hex]) => {
  expect(encode(linkCodec, link).toString("hex")).toBe(hex)
  expect(decode(linkCodec, Buffer.from(hex, "hex"))).toStrictEqual(link)
  const change = { _tag: "Link", links: [link] } as const
  expect(isNewInRules4({ _tag: "Change", revision: 1, id: "", change })).toBe(link !== plain)
})

it("a group with tags refuses the subscribers that do not route by them", () => {
  const partition = Partition(0)
  const ownership = Ownership.of(partition, { partitions: 2, tags: true })
  const options = { partition, logId: "", definitions: defineActors([Agent]) }
  const refusals = ["crq00-e", "crqhm-e"].map((id) =>
    refusalOf({ client: ClientId(id), type: "Agent" }, options, { split: { ownership, isCommitted: true } }),
  )
  expect(refusals).toMatchObject([{ _tag: "Forbidden" }, undefined])
})
