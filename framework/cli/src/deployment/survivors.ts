import type { Connection } from "@lockstep/nats"
import { ask, type Offer, OFFER, until } from "@lockstep/runtime"
import type { Manifest } from "../manifest/manifest.ts"
import { printStderr } from "../subcommand.ts"

const ANSWER_TIMEOUT_MS = 1000

/** Asks the replicas of a group that the servers lack what they hold. Silent replicas are left out. */
export function inspectSurvivors(
  connection: Connection,
  { group, replicas }: Manifest,
  timeoutMs: number,
): Promise<ReadonlyMap<string, Offer>> {
  return ask(
    OFFER,
    { connection, group },
    { _tag: "Inspect" },
    { replicas: replicas.map(({ name }) => name), timeoutMs },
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
  if (replicas.length === 0) return
  printStderr(`Stopping group ${group} on ${replicas.join(", ")}, because its log is gone.`)
  const retire = async (): Promise<boolean> => {
    const asked = { replicas, timeoutMs: ANSWER_TIMEOUT_MS }
    replicas = runningOf(await ask(OFFER, { connection, group }, { _tag: "Retire" }, asked))
    return replicas.length === 0
  }
  if (!(await until(retire, { timeoutMs, intervalMs: OFFER.resendMs })))
    throw new Error(`${replicas.join(", ")} did not stop running group ${group}`)
}

export function runningOf(offers: ReadonlyMap<string, Offer>): ReadonlyArray<string> {
  return [...offers].filter(([, { isRunning }]) => isRunning).map(([name]) => name)
}
