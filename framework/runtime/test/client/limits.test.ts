import { connect } from "lockstep"
import { develop } from "lockstep/develop"
import { expect, it } from "vitest"
import { Counter } from "../actors.ts"

it("an undefined limit takes its default, and an invalid limit is rejected", async () => {
  await using group = await develop([Counter])
  const connected = (limits: object) => connect({ servers: group.servers, limits })
  await using client = await connected({ deadlineMs: undefined, windowMax: undefined })
  expect(await client.actor(Counter, "c").add(1)).toBe(1)
  await expect(connected({ deadlineMs: Number.NaN })).rejects.toThrow(
    "limits.deadlineMs must be a number of at least 1; got NaN",
  )
  await expect(connected({ windowMax: 0 })).rejects.toThrow(TypeError)
})
