import { setTimeout as sleep } from "node:timers/promises"
import { type Connection, LogUnavailable, openConnection } from "@lockstep/nats"
import { operatorOf } from "../keys/operator.ts"
import { type Classes, loadClasses, weaknesses } from "../manifest/classes.ts"
import type { Manifest } from "../manifest/manifest.ts"
import { readManifest, refuse } from "../manifest/read.ts"
import { type Survey, surveyOver } from "../status/survey.ts"
import { tell } from "../verb.ts"

const LOOK_AGAIN_MS = 200
/** A wait that lasts longer than this prints its reason. */
const QUIET_MS = 3000
/** Timeout for a replica's status reply. Long enough for a healthy but busy replica. */
const SILENT_MS = 4000
/** Time allowed for servers that were just started to begin accepting connections. */
const START_MS = 10_000

type Wanted = Pick<Deployment, "manifest" | "classes">

/** A manifest that was validated against its actor classes, plus the operator's connection to its servers. */
export class Deployment implements AsyncDisposable {
  readonly manifest: Manifest
  readonly classes: Classes
  readonly connection: Connection
  /** NATS subjects for which the servers have denied the operator permission so far. */
  readonly forbidden: ReadonlySet<string>
  /** Timeout for each step. */
  readonly timeoutMs: number

  static async read(file: string): Promise<Wanted> {
    const manifest = readManifest(file)
    const classes = await loadClasses(manifest)
    refuse(weaknesses(manifest, classes))
    return { manifest, classes }
  }

  static async open({ manifest, classes }: Wanted, timeoutMs: number): Promise<Deployment> {
    const forbidden = new Set<string>()
    const connection = await reach(
      manifest,
      Math.min(timeoutMs, START_MS),
      (_, subject) => void forbidden.add(subject),
    )
    return new Deployment({ manifest, classes, connection, forbidden, timeoutMs })
  }

  private constructor(
    parts: Pick<Deployment, "manifest" | "classes" | "connection" | "forbidden" | "timeoutMs">,
  ) {
    this.manifest = parts.manifest
    this.classes = parts.classes
    this.connection = parts.connection
    this.forbidden = parts.forbidden
    this.timeoutMs = parts.timeoutMs
  }

  /** Names of the replicas in the manifest. */
  get names(): ReadonlyArray<string> {
    return this.manifest.replicas.map(({ name }) => name)
  }

  survey(): Promise<Survey> {
    return surveyOver(this.connection, {
      group: this.manifest.group,
      expected: this.names,
      patienceMs: SILENT_MS,
    })
  }

  /**
   * Polls the group until `obstaclesIn` returns an empty list. Returns undefined on success, or a description
   * of the remaining obstacles on timeout.
   */
  async waitFor(obstaclesIn: (survey: Survey) => ReadonlyArray<string>): Promise<string | undefined> {
    const beganMs = performance.now()
    for (let hasTold = false; ; await sleep(LOOK_AGAIN_MS)) {
      const obstacles = await this.survey().then(obstaclesIn, (cause: unknown) => {
        if (cause instanceof LogUnavailable) return [cause.detail]
        throw cause
      })
      if (obstacles.length === 0) return undefined
      const waitedMs = performance.now() - beganMs
      if (waitedMs >= this.timeoutMs) return obstacles.join("; ")
      if (hasTold || waitedMs < QUIET_MS) continue
      tell(`Waiting: ${obstacles.join("; ")}`)
      hasTold = true
    }
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.connection.close()
  }
}

async function reach(
  manifest: Manifest,
  patienceMs: number,
  onForbidden: Parameters<typeof openConnection>[1],
): Promise<Connection> {
  for (const deadlineMs = performance.now() + patienceMs; ; await sleep(LOOK_AGAIN_MS))
    try {
      return await openConnection({ ...operatorOf(manifest), name: "lockstep-operator" }, onForbidden)
    } catch (cause) {
      if (!(cause instanceof LogUnavailable) || performance.now() >= deadlineMs) throw cause
    }
}
