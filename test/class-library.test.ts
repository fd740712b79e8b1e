import { connect } from "lockstep"
import { develop } from "lockstep/develop"
import { expect, it } from "vitest"
import { callAll, CLASSES } from "./library/calls.ts"

it("runs ten typical classes, and returns results that match their client types", async () => {
  await using group = await develop(CLASSES)
  await using client = await connect({ servers: group.servers })
  expect(await callAll(client)).toEqual({
    shelves: [475, 153, "first"],
    accounts: ["NotCovered", 5n, -7n, ["withdrawal -6", "fee -1"]],
    poll: [true, "Closed"],
    shops: ["t: 400 EUR", 800, 5, new Date(7)],
    settings: [7, "ada (she asked)", 7, "ada (she asked)"],
  })
})
