import { expect, it } from "vitest"
import { compareMembers } from "../src/deployment/cluster-members.ts"
import { checkClusterMembers } from "../src/doctor/servers.ts"

it.each([
  [["n0", "n1"], []],
  [["n0", "n1", "n2"], ["server n2 is not in the manifest"]],
  [["n0", "n1", undefined], ["the server with peer id p2 is not in the manifest"]],
  [["n0", undefined], []], // the nameless member may be n1
  [["n0"], ["server n1 has not joined"]],
])("compares the members %j with the servers n0 and n1", (names, expected) => {
  const members = names.map((name, index) => ({ name, peer: `p${index}`, isOnline: name !== undefined }))
  const findings = checkClusterMembers(compareMembers(["n0", "n1"], members))
  expect(Array.from(findings, ({ found }) => found)).toEqual(
    expected.map((text) => expect.stringContaining(text)),
  )
})
