import type { Mutant } from "./mutant-list.ts"

const EVENTS = "replication/src/messaging/events/"
const mode = "linked-groups"

/** Deliberate bugs in subscriptions with a key. */
export const WATCH_MUTANTS: ReadonlyArray<Mutant> = [
  {
    name: "key-reader-believes-f-copies",
    bug: "a subscriber with a key believes f voters about the next event",
    file: `${EVENTS}key-subscriber.ts`,
    find: "agreedOf(copies, quorum,",
    replace: "agreedOf(copies, Math.max(1, quorum - 1),",
    seed: 14,
    seedsMax: 600,
    mode,
  },
  {
    name: "watch-ignores-lost-reply",
    bug: "a client overlooks a gap in the replies of a watch",
    file: `${EVENTS}voter-watch.ts`,
    find: "sequence !== watch.replies ||",
    replace: "",
    seed: 289,
    seedsMax: 1500,
    mode,
  },
]
