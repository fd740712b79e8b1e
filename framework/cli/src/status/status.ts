import { once } from "node:events"
import { setTimeout as sleep } from "node:timers/promises"
import { UnknownGroup } from "@lockstep/nats"
import { Failure } from "../failure.ts"
import { operatorConnectionOptionsOf } from "../keys/operator.ts"
import { readManifest } from "../manifest/read.ts"
import { serveStatusPage } from "../page/server.ts"
import { shutdownSignal, print, printStderr } from "../subcommand.ts"
import { observeGroup, type GroupObserver, type GroupOverview } from "./observer.ts"
import { formatOverview } from "./terminal.ts"

interface StatusOptions {
  readonly manifest: string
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
  const manifest = readManifest(options.manifest)
  const expected = manifest.replicas.map(({ name }) => name)
  await using observer = await observeGroup({
    ...operatorConnectionOptionsOf(manifest),
    group: manifest.group,
    expected,
  })
  let overview = await observer.look().catch((cause: unknown) => {
    throw cause instanceof UnknownGroup
      ? new Failure(
          "failed",
          `group ${manifest.group} does not exist on the NATS servers listed in the manifest.`,
          "lockstep apply",
        )
      : cause
  })
  if (page) return await showPage(observer, pagePort)
  const signal = watch ? shutdownSignal() : undefined
  while (await sleep(POLL_INTERVAL_MS, true, { signal }).catch(() => false)) {
    overview = await observer.look()
    if (json) print(JSON.stringify(overview))
    else
      print(
        watch
          ? `${process.stdout.isTTY ? CLEAR_SCREEN : ""}${formatOverview(overview)}\n`
          : formatOverview(overview),
      )
    if (!watch) break
  }
  throwIfUnhealthy(overview)
}

async function showPage(observer: GroupObserver, port: number): Promise<void> {
  using page = await serveStatusPage(observer, port)
  const signal = shutdownSignal()
  print(page.url)
  printStderr("Serving the status page. Press Ctrl-C to stop.")
  await once(signal, "abort")
}

function throwIfUnhealthy({ group, health }: GroupOverview): void {
  if (health === "diverged")
    throw new Failure(
      "diverged",
      `the replicas of group ${group} have diverged: they disagree about state, results or log contents.`,
      "check the output of the replica that disagrees with the others; lockstep status --watch shows the differing results of new calls",
    )
  if (health === "down")
    throw new Failure(
      "failed",
      `group ${group} is down, or unreachable from this machine.`,
      "lockstep doctor",
    )
}
