import { once } from "node:events"
import { setTimeout as sleep } from "node:timers/promises"
import { UnknownGroup } from "@lockstep/nats"
import { Failure } from "../failure.ts"
import { operatorOf } from "../keys/operator.ts"
import { readManifest } from "../manifest/read.ts"
import { servePage } from "../page/server.ts"
import { interruption, print, tell } from "../verb.ts"
import { observe, type Observer, type Overview } from "./observer.ts"
import { inLines } from "./terminal.ts"

interface StatusOptions {
  readonly manifest: string
  readonly watch: boolean
  readonly json: boolean
  readonly page: boolean
  readonly pagePort: number
}

/** Interval between polls, during which calls are counted and votes are collected. */
const LOOK_MS = 1000
const CLEAR = "\u001B[H\u001B[2J"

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
  await using observer = await observe({ ...operatorOf(manifest), group: manifest.group, expected })
  let overview = await observer.look().catch((cause: unknown) => {
    throw cause instanceof UnknownGroup
      ? new Failure(
          "failed",
          `group ${manifest.group} does not exist on the manifest's servers.`,
          "lockstep apply",
        )
      : cause
  })
  if (page) return await showPage(observer, pagePort)
  const signal = watch ? interruption() : undefined
  while (await sleep(LOOK_MS, true, { signal }).catch(() => false)) {
    overview = await observer.look()
    if (json) print(JSON.stringify(overview))
    else print(watch ? `${process.stdout.isTTY ? CLEAR : ""}${inLines(overview)}\n` : inLines(overview))
    if (!watch) break
  }
  judge(overview)
}

async function showPage(observer: Observer, port: number): Promise<void> {
  using page = await servePage(observer, port)
  const signal = interruption()
  print(page.url)
  tell("Serving the status page. Press Ctrl-C to stop.")
  await once(signal, "abort")
}

function judge({ group, health }: Overview): void {
  if (health === "diverged")
    throw new Failure(
      "diverged",
      `the replicas of group ${group} have diverged.`,
      "check the log of the replica that differs, and run lockstep status --watch to see its results",
    )
  if (health === "down")
    throw new Failure(
      "failed",
      `group ${group} is down, or unreachable from this machine.`,
      "lockstep doctor",
    )
}
