import { openConnection, probeSubject, startServer } from "@lockstep/nats"
import { expect, it } from "vitest"

it("tells a denied subject from one without subscribers, and from one whose subscriber does not reply", async () => {
  const config = `authorization { users: [{ user: r0, password: p, permissions: { publish: { deny: "closed" } } }] }`
  await using server = await startServer({ config })
  await using connection = await openConnection({
    servers: server.url,
    user: "r0",
    password: "p",
    name: "r0",
  })
  for (const subject of ["closed", "heard"]) connection.subscribe(subject, () => undefined)
  const outcomes = []
  for (const subject of ["closed", "empty", "heard"]) outcomes.push(await probeSubject(connection, subject))
  expect(outcomes).toEqual(["denied", "unheard", "sent"])
})
