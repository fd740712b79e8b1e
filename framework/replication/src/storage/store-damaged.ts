import { Malformed } from "@lockstep/core"

/** Thrown when the data on this replica's disk differs from what was written. */
export class StoreDamaged extends Malformed {}
