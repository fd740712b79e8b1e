import type { Connection } from "./connection.ts"

/** Publishes NATS requests and reports those that had no responders. */
export interface RequestSender {
  /** Publishes at most once. If the subject has no subscribers, `onNoResponders` is called with `token`. */
  send(subject: string, bytes: Uint8Array, token: number): void
  close(): void
}

/**
 * Creates a {@link RequestSender}. A single subscription receives all "no responders" (503) statuses, which
 * the server sends when a subject has no subscribers.
 */
export function openRequestSender(
  connection: Connection,
  onNoResponders: (token: number) => void,
): RequestSender {
  const { nats } = connection
  const inbox = `${connection.inbox()}.`
  const subscription = nats.subscribe(`${inbox}*`, {
    callback: (error, message) => {
      const token = Number(message.subject.slice(inbox.length))
      if (error === null && message.headers?.code === NO_RESPONDERS && Number.isSafeInteger(token))
        onNoResponders(token)
    },
  })
  return {
    send(subject, bytes, token) {
      connection.publish(subject, bytes, { reply: `${inbox}${token}` })
    },
    close() {
      if (!nats.isClosed()) subscription.unsubscribe()
    },
  }
}

const NO_RESPONDERS = 503
