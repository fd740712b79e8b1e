import type { Connection } from "@lockstep/nats"
import { type Offer, requestOffers } from "@lockstep/runtime"
import type { Manifest } from "../manifest/manifest.ts"
import { printStderr } from "../subcommand.ts"

const ANSWER_TIMEOUT_MS = 1000

/** Asks the replicas of a group that the servers lack what they hold. Silent replicas are left out. */
export function inspectSurvivors(
  connection: Connection,
  { group, replicas }: Manifest,
  timeoutMs: number,
): Promise<ReadonlyMap<string, Offer>> {
  return requestOffers(
    connection,
    { _tag: "Inspect" },
    { group, replicas: replicas.map(({ name }) => name), timeoutMs },
  )
}

/**
 * Makes the replicas that still run on the lost log save their state and stop, so that they acknowledge nothing
 * more. Returns when none of them runs. Throws if that takes longer than `timeoutMs`.
 */
export async function retireSurvivors(
  connection: Connection,
  { group }: Manifest,
  survivors: ReadonlyMap<string, Offer>,
  timeoutMs: number,
): Promise<void> {
  let replicas = runningOf(survivors)
  if (replicas.length > 0)
    printStderr(`Stopping group ${group} on ${replicas.join(", ")}, because its log is gone.`)
  for (const deadlineMs = performance.now() + timeoutMs; replicas.length > 0;) {
    if (performance.now() > deadlineMs)
      throw new Error(`${replicas.join(", ")} did not stop running group ${group}`)
    replicas = runningOf(
      await requestOffers(connection, { _tag: "Retire" }, { group, replicas, timeoutMs: ANSWER_TIMEOUT_MS }),
    )
  }
}

export function runningOf(offers: ReadonlyMap<string, Offer>): ReadonlyArray<string> {
  return [...offers].filter(([, { isRunning }]) => isRunning).map(([name]) => name)
}
