import { Airport } from "./airport.ts"

/** The classes that a replica hosts. `LOCKSTEP_MODULE` points to this file. */
export const actors = [Airport]
