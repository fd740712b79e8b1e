import { setTimeout as sleep } from "node:timers/promises"
import { openConnection, startServer } from "@lockstep/nats"
import { afterAll, expect, it } from "vitest"
import { CLASS_CENSUS } from "../../src/control/questions.ts"
import { serve } from "../../src/control/serve.ts"
import { takeClassCensus } from "../../src/group/class-census.ts"

const server = await startServer()
const connection = await openConnection({ servers: server.url, name: "test" })
afterAll(async () => {
  await connection.close()
  await server.stop()
})

const classes = [{ type: "Coupon", actors: 1_000_000, messages: 0, timers: 0, deadLetters: 0, runs: 0 }]
const answer = { classes, shapes: [], stored: [] }

it("waits for a replica that needs seconds to count a class", async () => {
  const place = { connection, group: "slow" }
  const late = sleep(3000, answer)
  serve(CLASS_CENSUS, { ...place, replica: "r0" }, () => answer)
  serve(CLASS_CENSUS, { ...place, replica: "r1" }, () => late)
  const census = await takeClassCensus(place, { types: ["Coupon"], replicas: ["r0", "r1"], quorum: 2 })
  expect(census).toMatchObject({ classes, replicas: ["r0", "r1"] })
})

it("reports a class's data although fewer replicas than the quorum answer", async () => {
  const place = { connection, group: "few" }
  serve(CLASS_CENSUS, { ...place, replica: "r0" }, () => answer)
  const census = await takeClassCensus(place, { types: [], others: ["Coupon"], replicas: ["r0"], quorum: 2 })
  expect(census.classes).toEqual(classes)
})
