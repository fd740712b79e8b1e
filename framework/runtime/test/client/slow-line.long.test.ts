import { connect, Query, Replicated, stateMachine } from "lockstep"
import { develop, type Development } from "lockstep/develop"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { caughtUp } from "../../../../test/groups/hosts.ts"
import { relayTo } from "../../../nats/test/relay.ts"

@Replicated({ name: "test/Page", version: 1, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })
class Page {
  @Query()
  read(length: number): string {
    return "x".repeat(length)
  }
}

const BYTES = 900_000
const BYTES_PER_SECOND = 200_000
/** After so much of an answer, its caller knows that it is on its way. */
const BEGUN_BYTES = 16_384
/** So many of these answers share a batch. */
const BATCH_ANSWERS = 2

let group: Development
beforeAll(async () => {
  group = await develop([Page])
  await caughtUp(group.hosts)
})
afterAll(() => group.close())

describe("a caller behind a slow line", () => {
  it.each([1, 3, 8])("gets each of %i large answers once", { timeout: 150_000 }, async (count) => {
    await using relay = await relayTo(group.servers, BYTES_PER_SECOND)
    await using client = await connect({ servers: relay.url, limits: { deadlineMs: 120_000 } })
    const page = client.actor(Page, "a")
    await page.read(1)
    const before = relay.receivedBytes
    // Where a replica is slow to begin its answer, the caller rightly asks another: that is no matter of the line.
    let [asked, hedged, idleAtBytes] = [client.counts.asked, 0, relay.deliveredBytes]
    using _ = setInterval(() => {
      if (relay.deliveredBytes === relay.receivedBytes) idleAtBytes = relay.deliveredBytes
      if (relay.deliveredBytes - idleAtBytes < BEGUN_BYTES) hedged += client.counts.asked - asked
      asked = client.counts.asked
    }, 5)
    const answers = await Promise.all(Array.from({ length: count }, () => page.read(BYTES)))
    expect(answers.every(({ length }) => length === BYTES)).toBe(true)
    expect(relay.receivedBytes - before).toBeLessThan(
      (count + hedged * Math.min(count, BATCH_ANSWERS) + 0.5) * BYTES,
    )
  })
})
