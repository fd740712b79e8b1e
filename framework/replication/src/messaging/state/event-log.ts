import type { MessagingLimits } from "../settings.ts"
import type { RowStore } from "./row-store.ts"

/** An event as a command has emitted it. */
export interface EmittedEvent {
  readonly type: string
  readonly key: string
  /** The event in canonical encoding. */
  readonly event: Uint8Array
  /** The traceparent of the call that led to the event. Empty if that call had none. */
  readonly trace: string
}

/** The events of a partition: one channel per class, trimmed by retention only. */
export class EventLog {
  constructor(_store: RowStore, _logId: string) {}

  push(_event: EmittedEvent): void {}

  /** Turns the events of the current entry into batches, and trims the channels. */
  seal(_nowMs: number, _limits: MessagingLimits): void {}
}
