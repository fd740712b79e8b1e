import { messagesOf } from "./batch.ts"
import type { Message } from "./message.ts"
import type { TransactionalOutbox } from "./outbox.ts"
import { isOpen } from "./runs.ts"
import { decodeTimerPayload, EXPIRY_TIMER } from "./timers.ts"

/** The rows of an outbox that still need a class's code, or an operator. */
export interface OpenWork {
  readonly messages: number
  readonly timers: number
  readonly deadLetters: number
  readonly runs: number
}

/**
 * Counts the open work of one class, or of all classes if `type` is undefined. A message needs its receiver, and a
 * timer also needs its owner, which alone can cancel it. Takes time proportional to the outbox's size.
 */
export function openWorkOf(outbox: TransactionalOutbox, type: string | undefined): OpenWork {
  const isOwn = (one: string): boolean => type === undefined || one === type
  const isReceiver = (group: string, message: Message): boolean =>
    type === undefined || (message.type === type && group === outbox.address.group)
  const work = { messages: 0, timers: 0, deadLetters: 0, runs: 0 }
  for (const { message, timer } of outbox.waiting()) if (timer === 0 && isOwn(message.type)) work.messages++
  for (const { to, trimmed, last } of outbox.outbound.all())
    for (let number = trimmed.number + 1; number <= last.number; number++) {
      const batch = outbox.outbound.batch(to, number)
      for (const message of batch ? messagesOf(batch) : []) if (isReceiver(to.group, message)) work.messages++
    }
  for (const { group, message } of outbox.splits.held()) if (isReceiver(group, message)) work.messages++
  for (const timer of outbox.timers.unordered()) {
    if (timer.name === EXPIRY_TIMER) continue // it is a part of its actor
    const { group, message } = decodeTimerPayload(timer)
    if (isOwn(message.senderType) || isReceiver(group, message)) work.timers++
  }
  for (const { delivery } of outbox.deadLetters()) if (isOwn(delivery.message.type)) work.deadLetters++
  for (const run of outbox.runs.unordered()) if (isOpen(run) && isOwn(run.type)) work.runs++
  return work
}
