import {
  downloadLatestSnapshot,
  replayErasures,
  votingPartitionsOf,
  mayErase,
} from "@lockstep/operator/readers"
import { formatCountOf } from "@lockstep/operator/text"
import type { CandidateBuild } from "@lockstep/runtime"
import { printStderr } from "../subcommand.ts"
import { printable } from "../terminal.ts"
import { type GroupUpgrade, reasonOf, refusal } from "./plan.ts"

const NAMED_MAX = 5

/** Refuses an upgrade from execution rules 2 to 4 if its own checkpoint, which follows those rules, would erase an actor. */
export async function checkErasures(group: GroupUpgrade, running: CandidateBuild | undefined): Promise<void> {
  const { deployment, before, candidate, label } = group
  if (!mayErase(deployment.classes.mode, before)) return
  if (running === undefined)
    printStderr(
      `${label}Looking for actors that the old version would erase, with the new code. If that stores other values, pass --old.`,
    )
  const { connection, classes, manifest } = deployment
  const doomed: Array<string> = []
  try {
    for (const one of votingPartitionsOf({ connection, mode: classes.mode, survey: before })) {
      const partition = { ...one, survey: await deployment.survey() }
      const latest = { snapshot: downloadLatestSnapshot(partition) }
      for (const { type, key, reason } of await replayErasures(
        partition,
        (running ?? candidate).actors,
        latest,
        manifest.watchdogCpuMsMax,
      ))
        doomed.push(`${type} ${JSON.stringify(key)} (${reason})`)
    }
  } catch (cause) {
    throw refusal(
      `${label}could not tell whether the upgrade would erase an actor: ${reasonOf(cause)}`,
      "run the same command again, or skip this check with --accept-erasure",
    )
  }
  if (doomed.length > 0)
    throw refusal(
      printable(
        `${label}the next checkpoint of the old version erases ${formatCountOf(doomed.length, "actor")}, and an upgrade takes one: ${doomed.slice(0, NAMED_MAX).join(", ")}`,
      ),
      "restart nothing, and make no backup yet. Pass --accept-erasure without --skip-recording, and import the file in which the upgrade saves these actors (docs/reference/erased-actors.md)",
    )
}
