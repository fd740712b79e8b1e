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
/** Bytes of a reply after which the caller knows that the reply is in transit. */
const BEGUN_BYTES = 16_384
/** Number of these results that share one batch. */
const BATCH_ANSWERS = 2

let group: Development
beforeAll(async () => {
  group = await develop([Page])
  await caughtUp(group.hosts)
})
afterAll(() => group.close())

describe("a caller on a slow link", () => {
  it.each([1, 3, 8])("receives each of %i large results once", { timeout: 150_000 }, async (count) => {
    await using relay = await relayTo(group.servers, BYTES_PER_SECOND)
    await using client = await connect({ servers: relay.url, limits: { deadlineMs: 120_000 } })
    const page = client.actor(Page, "a")
    await page.read(1)
    const before = relay.receivedBytes
    // If a replica is slow to start its reply, the caller correctly hedges to another. Those requests are not
    // caused by the link, so allow for them.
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
