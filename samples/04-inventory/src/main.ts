import { startServer } from "lockstep/develop"
import { REPLICATIONS } from "./inventory.ts"
import { print } from "./report.ts"
import { type Trial, runTrial } from "./trial.ts"

/**
 * Runs an inventory with one primary and two backups, once per replication setting. While customers keep
 * reserving, the backups are cut off and the primary is killed. The program then compares the acknowledged
 * reservations, the group's state and the carrier's bookings.
 */
await using server = await startServer()
const trials: Array<Trial> = []
for (const replication of REPLICATIONS) {
  process.stderr.write(
    `  ${replication}: three replica processes, eight customers, and SIGKILL to the primary\n`,
  )
  trials.push(await runTrial(server.url, replication))
}
const ok = trials.every(({ broken }) => broken.length === 0)
const json = process.argv.includes("--json")
process.stdout.write(json ? `${JSON.stringify({ ok, trials }, undefined, 2)}\n` : print(trials))
process.exitCode = ok ? 0 : 1
