import { GroupName } from "@lockstep/core"
import { decode, encode } from "@lockstep/core/codec"
import { expect, it } from "vitest"
import { isNewInRules4 } from "../../src/outbox/entry.ts"
import { type Link, linkCodec } from "../../src/outbox/settings.ts"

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
