import { inventoryOf, REPLICATIONS } from "./inventory.ts"

const replication = REPLICATIONS.find((name) => name === process.env["REPLICATION"])
if (replication === undefined) throw new Error(`REPLICATION must be one of ${REPLICATIONS.join(", ")}`)

/** The classes that a replica hosts. `LOCKSTEP_MODULE` points to this file. */
export const actors = [inventoryOf(replication)]
