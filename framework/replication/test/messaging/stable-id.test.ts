import { expect, it } from "vitest"
import { type Delivery, receivedMessageOf } from "../../src/outbox/inbox.ts"
import type { Message } from "../../src/outbox/message.ts"
import { identify, stableIdOf, stablePartOf, withStableId } from "../../src/outbox/stable-id.ts"

it("a state machine's handler passes a stable id on without seeing it, so a first workflow changes no result", () => {
  const message = withStableId({ type: "T", key: "k", member: "m", trace: "" } as Message, "cause")
  const delivery = identify({ id: "log/7", message } as Delivery, { hasEffects: false })
  expect([receivedMessageOf(delivery).id, stablePartOf(delivery)]).toEqual(["log/7", stableIdOf(message)])
})
