/**
 * The built-in class that holds a partition's messages, timers and events. A build has it if one of its
 * classes has `messaging: true`. A build without it cannot take over from a build with it.
 */
export const OUTBOX_CLASS = { type: "lockstep/Outbox", version: 1 } as const
