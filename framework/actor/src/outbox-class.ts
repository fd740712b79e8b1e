/**
 * The built-in class that holds a partition's messages, timers and events. A build has it if one of its
 * classes has `messaging: true`. It can be removed only together with another class.
 */
export const OUTBOX_CLASS = { type: "lockstep/Outbox", version: 1 } as const
