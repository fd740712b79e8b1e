import { List as TestedList, Register as TestedRegister } from "@lockstep/testing"
import { Command, primaryBackup, type PrimaryBackupOptions, Replicated } from "lockstep"

/** The replication settings under test. */
export const REPLICATIONS = ["synchronous", "semi-synchronous", "asynchronous"] as const
export type Replication = (typeof REPLICATIONS)[number]

/** k of the semi-synchronous setting: the number of replicas that may fail at once. */
export const ACKNOWLEDGEMENTS = 1

/**
 * The simulator's list and register in primary-backup mode. A replica logs each `append` that it executes.
 */
export function actorsOf(replication: Replication) {
  const mode = primaryBackup(optionsOf(replication))

  @Replicated({ name: "chaos/List", version: 1, mode })
  class List extends TestedList {
    @Command()
    override append(item: number): number {
      note(item)
      return super.append(item)
    }
  }

  @Replicated({ name: "chaos/Register", version: 1, mode })
  class Register extends TestedRegister {}

  return { List, Register }
}

function optionsOf(replication: Replication): PrimaryBackupOptions {
  return replication === "semi-synchronous"
    ? { replication, acknowledgements: ACKNOWLEDGEMENTS }
    : { replication }
}

/**
 * Pipe writes are synchronous on Linux, so the execution is logged before any reply, even if the process is
 * killed.
 */
function note(item: number): void {
  process.stdout.write(`${JSON.stringify({ event: EXECUTED, item })}\n`)
}

/** The log event for an executed `append`. */
export const EXECUTED = "executed"

const told = process.env["CHAOS_REPLICATION"]

/** The classes that a replica process hosts. */
export const actors = Object.values(actorsOf(REPLICATIONS.find((name) => name === told) ?? "synchronous"))
