import type { ReplicaEvent } from "../protocol/event.ts"
import type { DeadLetter } from "../outbox/inbox.ts"

/** The most events that one step reports. The status has the full count. */
const EVENTS_MAX = 10

/** Returns the events that tell operators of a step's new dead letters. They name no key and no argument. */
export function deadLetterEventsOf(letters: ReadonlyArray<DeadLetter>): ReadonlyArray<ReplicaEvent> {
  return letters.slice(0, EVENTS_MAX).map(({ delivery: { number, senderGroup, message }, code }) => ({
    event: "dead-letter",
    letter: number,
    sender: `${senderGroup}:${message.senderType}`,
    target: `${message.type}/${message.member}`,
    code,
  }))
}
