import {
  type Build,
  ByteReader,
  ByteWriter,
  describeBuildDifferences,
  digest,
  readBuild,
  writeBuild,
} from "@lockstep/core"
import { expect, it } from "vitest"

const code = digest(Buffer.from("code"))

function build(parts: Readonly<Record<string, string>>): Build {
  const classes = new Map([["bank/Account", { version: 2, fields: ["cents", "notes"] }]])
  return { digest: code, code, classes, parts: new Map(Object.entries(parts)) }
}

it("a build round-trips", () => {
  const sent = build({ Node: "24.21.0", "bank/Account.deposit": "3f9c2a1b" })
  const writer = new ByteWriter()
  writeBuild(writer, sent)
  expect(readBuild(new ByteReader(writer.take()))).toEqual(sent)
})

it("build differences show versions but omit digests", () => {
  const before = build({
    Node: "22.19.0",
    "bank/Account.deposit": "3f9c2a1b",
    "module prices.js": "aaaaaaaa",
  })
  const after = build({
    Node: "24.21.0",
    "bank/Account.deposit": "77777777",
    "bank/Account.close": "12345678",
  })
  expect(describeBuildDifferences(before, after)).toEqual([
    "Node 22.19.0 → 24.21.0",
    "bank/Account.deposit",
    "module prices.js was removed",
    "bank/Account.close was added",
  ])
})
