import { once } from "node:events"
import { setTimeout as sleep } from "node:timers/promises"
import { UnknownGroup } from "@lockstep/nats"
import { describeMissingGroup } from "../apply/missing-group.ts"
import { Failure } from "../failure.ts"
import { operatorConnectionOptionsOf } from "../keys/operator.ts"
import { readManifest } from "../manifest/read.ts"
import { serveStatusPage } from "../page/server.ts"
import { shutdownSignal, print, printStderr } from "../subcommand.ts"
import { observeGroups, type GroupsObserver, type GroupOverview } from "./observer.ts"
import { selectGroups } from "./selection.ts"
import { formatOverview } from "./terminal.ts"

interface StatusOptions {
  readonly manifest: string
  readonly group: string | undefined
  readonly watch: boolean
  readonly json: boolean
  readonly page: boolean
  readonly pagePort: number
}

/** Interval between polls, during which calls are counted and votes are collected. */
const POLL_INTERVAL_MS = 1000
const CLEAR_SCREEN = "\u001B[H\u001B[2J"

export async function showStatus(options: StatusOptions): Promise<void> {
  const { watch, json, page, pagePort } = options
  if (page ? watch || json : pagePort !== 0)
    throw new Failure(
      "usage",
      "--page-port requires --page, and --page cannot be combined with --watch or --json.",
      "lockstep status --page",
    )
  const groups = await selectGroups(readManifest(options.manifest), options.group)
  await using observer = await observeGroups(
    groups.map((one) => ({
      ...operatorConnectionOptionsOf(one),
      group: one.group,
      expected: one.replicas.map(({ name }) => name),
    })),
  )
  let overviews = await observer.look().catch((cause: unknown) => {
    const missing = groups.find(({ group }) => cause instanceof UnknownGroup && group === cause.group)
    if (missing === undefined) throw cause
    const { message, next } = describeMissingGroup(missing)
    throw new Failure("failed", message, next)
  })
  if (page) return await showPage(observer, pagePort)
  const signal = watch ? shutdownSignal() : undefined
  while (await sleep(POLL_INTERVAL_MS, true, { signal }).catch(() => false)) {
    overviews = await observer.look()
    if (json) for (const overview of overviews) print(JSON.stringify(overview))
    else {
      const text = overviews.map(formatOverview).join("\n\n\n")
      print(watch ? `${process.stdout.isTTY ? CLEAR_SCREEN : ""}${text}\n` : text)
    }
    if (!watch) break
  }
  throwIfUnhealthy(overviews)
}

async function showPage(observer: GroupsObserver, port: number): Promise<void> {
  using page = await serveStatusPage(observer, port)
  const signal = shutdownSignal()
  print(page.url)
  printStderr("Serving the status page. Press Ctrl-C to stop.")
  await once(signal, "abort")
}

function throwIfUnhealthy(overviews: ReadonlyArray<GroupOverview>): void {
  const diverged = overviews.find(({ health }) => health === "diverged")
  const down = overviews.find(({ health }) => health === "down")
  if (diverged !== undefined)
    throw new Failure(
      "diverged",
      `the replicas of group ${diverged.group} have diverged: they disagree about state, results or log contents.`,
      "check the output of the replica that disagrees with the others; lockstep status --watch shows the differing results of new calls",
    )
  if (down !== undefined)
    throw new Failure(
      "failed",
      `group ${down.group} is down, or unreachable from this machine.`,
      "lockstep doctor",
    )
}
