import { type Connection, LogUnavailable, openConnection, UnknownGroup } from "@lockstep/nats"
import { type GroupStatusSnapshot, collectGroupStatus } from "@lockstep/operator/readers"
import { Failure } from "@lockstep/operator/text"
import { until } from "@lockstep/runtime"
import { operatorConnectionOptionsOf } from "../keys/operator.ts"
import { type LoadedClasses, findFaultToleranceGaps } from "../project/classes.ts"
import type { Manifest } from "../manifest/manifest.ts"
import { findProjectGaps, findProjectGroups, loadProject, type Project } from "../project/project.ts"
import { readManifest, throwIfManifestErrors } from "../manifest/read.ts"
import { printStderr } from "../subcommand.ts"
import { announceDeployment } from "./address.ts"
import { describeMissingGroup } from "./missing-group.ts"

const POLL_INTERVAL_MS = 200
/** Time after which `waitFor` prints what it is still waiting for. */
const WAIT_NOTICE_AFTER_MS = 3000
/** Timeout for a replica's status reply. Long enough for a healthy but busy replica. */
const REPLICA_TIMEOUT_MS = 4000
/** Time allowed for servers that were just started to begin accepting connections. */
const CONNECT_TIMEOUT_MS = 10_000

/** The groups of a project. They share one connection, which disposal closes. */
export type Deployments = ReadonlyArray<Deployment> & AsyncDisposable

/** One group's manifest and classes, plus the operator's connection to its servers. */
export class Deployment {
  readonly manifest: Manifest
  readonly classes: LoadedClasses
  readonly connection: Connection
  /** NATS subjects for which the servers have denied the operator permission so far. */
  readonly forbidden: ReadonlySet<string>
  /** Timeout for each step. */
  readonly timeoutMs: number

  /** Reads a manifest and checks it against its classes, without connecting. */
  static async readProject(file: string): Promise<Project> {
    announceDeployment(file)
    const project = await loadProject(readManifest(file))
    throwIfManifestErrors(findProjectGaps(project))
    return project
  }

  static async openAll(project: Project, timeoutMs: number): Promise<Deployments> {
    const forbidden = new Set<string>()
    const connectMs = Math.min(timeoutMs, CONNECT_TIMEOUT_MS)
    const connection = await retryWhileUnavailable(connectMs, () =>
      openConnection(
        { ...operatorConnectionOptionsOf(project.manifest), name: "lockstep-operator" },
        (_, subject) => void forbidden.add(subject),
      ),
    )
    try {
      const groups = await retryWhileUnavailable(timeoutMs, () => findProjectGroups(project, connection))
      throwIfManifestErrors(groups.flatMap((one) => findFaultToleranceGaps(one.manifest, one.classes)))
      const all = groups.map((group) => new Deployment({ ...group, connection, forbidden, timeoutMs }))
      return Object.assign(all, { [Symbol.asyncDispose]: () => connection.close() })
    } catch (cause) {
      await connection.close()
      throw cause
    }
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

  survey(): Promise<GroupStatusSnapshot> {
    return collectGroupStatus(this.connection, {
      group: this.manifest.group,
      expected: this.names,
      patienceMs: REPLICA_TIMEOUT_MS,
    })
  }

  /** Surveys the group. Rejects with a `Failure` that names the remedy if the group is missing. */
  surveyExisting(): Promise<GroupStatusSnapshot> {
    return this.survey().catch((cause: unknown) => {
      if (!(cause instanceof UnknownGroup)) throw cause
      const { message, next } = describeMissingGroup(this.manifest)
      throw new Failure("failed", message, next)
    })
  }

  /**
   * Polls the group until `obstaclesIn` returns an empty list. Returns undefined on success, or a description
   * of the remaining obstacles on timeout.
   */
  waitFor(obstaclesIn: (survey: GroupStatusSnapshot) => ReadonlyArray<string>): Promise<string | undefined> {
    return waitUntilClear(() => this.survey().then(obstaclesIn), this.timeoutMs)
  }
}

/**
 * Polls until there are no obstacles, and prints them once if that takes long. An unavailable log is an obstacle too.
 * Returns undefined on success, or the remaining obstacles on timeout.
 */
export async function waitUntilClear(
  findObstacles: () => Promise<ReadonlyArray<string>>,
  timeoutMs: number,
): Promise<string | undefined> {
  const startMs = performance.now()
  let hasPrinted = false
  const read = async (): Promise<string | undefined> => {
    const obstacles = await findObstacles().catch((cause: unknown) => [unavailableOrThrow(cause).detail])
    if (obstacles.length === 0) return undefined
    const waitedMs = performance.now() - startMs
    if (!hasPrinted && waitedMs >= WAIT_NOTICE_AFTER_MS && waitedMs < timeoutMs) {
      printStderr(`Waiting: ${obstacles.join("; ")}`)
      hasPrinted = true
    }
    return obstacles.join("; ")
  }
  return await until(read, {
    timeoutMs,
    intervalMs: POLL_INTERVAL_MS,
    isDone: (obstacles) => obstacles === undefined,
  })
}

export async function retryWhileUnavailable<Result>(
  timeoutMs: number,
  attempt: () => Promise<Result>,
): Promise<Result> {
  const result = await until(() => attempt().catch(unavailableOrThrow), {
    timeoutMs,
    intervalMs: POLL_INTERVAL_MS,
    isDone: (value) => !(value instanceof LogUnavailable),
  })
  if (result instanceof LogUnavailable) throw result
  return result
}

function unavailableOrThrow(cause: unknown): LogUnavailable {
  if (cause instanceof LogUnavailable) return cause
  throw cause
}
