import { type ChildProcessWithoutNullStreams, spawn } from "node:child_process"
import { once } from "node:events"
import { appendFileSync, readFileSync } from "node:fs"
import { connect } from "node:net"
import { setTimeout as sleep } from "node:timers/promises"
import type { ContainerSpec, Probe } from "./api.ts"
import { LAB } from "./layout.ts"
import { type Place, type Sandbox, sandboxOf } from "./sandbox.ts"

/** Runs a container, probes it, and restarts it when it exits, unless its pod's policy is `Never`. */
export class Container {
  readonly spec: ContainerSpec
  /** Set once a container that is not restarted has ended. */
  exitCode: number | undefined
  readonly #place: Place
  readonly #onChange: () => void
  readonly #stopping = new AbortController()
  /** The bwrap processes of the container: its main process first, then probes and `kubectl exec`. */
  readonly #processes = new Set<ChildProcessWithoutNullStreams>()
  #sandbox: Sandbox | undefined
  #starts = 0
  #isReady = false

  constructor(spec: ContainerSpec, place: Place, onChange: () => void) {
    this.spec = spec
    this.#place = place
    this.#onChange = onChange
  }

  get status() {
    const { name, image } = this.spec
    const state = this.#starts === 0 ? { waiting: { reason: "ContainerCreating" } } : { running: {} }
    const restartCount = Math.max(0, this.#starts - 1)
    return { name, image, imageID: image, state, restartCount, ready: this.#isReady }
  }

  /** False if a sidecar of the pod has pulled the image already. */
  get #pullsImage(): boolean {
    const { initContainers = [] } = this.#place.pod.spec
    return !initContainers.some((one) => one !== this.spec && one.image === this.spec.image)
  }

  /** Resolves once the container has ended for good. */
  async run(): Promise<void> {
    const { signal } = this.#stopping
    for (; !signal.aborted && this.exitCode === undefined; await pause(1000, signal)) {
      if (this.#pullsImage) await pause(Number(readFileSync(LAB.startDelay, "utf8")), signal)
      if (!signal.aborted) await this.#runOnce()
    }
  }

  /** Runs the `preStop` hook, then sends SIGTERM, and SIGKILL at the end of the grace period. */
  async stop(graceSeconds: number): Promise<void> {
    this.#stopping.abort()
    setTimeout(() => this.#killAll(), 1000 * graceSeconds)
    const hook = this.spec.lifecycle?.preStop && this.exec(this.spec.lifecycle.preStop.exec.command)
    if (hook !== undefined) await once(hook, "exit")
    const [main] = this.#processes
    if (main !== undefined) signalCommand(main, "SIGTERM")
  }

  /** Starts a process in the container. Returns undefined if the container is not running. */
  exec(command: ReadonlyArray<string>): ChildProcessWithoutNullStreams | undefined {
    if (this.#sandbox === undefined) return undefined
    const [program = "", ...args] = [...this.#sandbox.prefix, ...command]
    const child = spawn(program, args, { detached: true })
    this.#processes.add(child.once("exit", () => this.#processes.delete(child)))
    return child
  }

  async #runOnce(): Promise<void> {
    const log = (text: string | Buffer) =>
      appendFileSync(LAB.log(`${this.#place.pod.metadata.name}-${this.spec.name}`), text)
    try {
      this.#sandbox = sandboxOf(this.spec, this.#place)
    } catch (cause) {
      return log(`The container cannot be created: ${String(cause)}\n`)
    }
    const [main, exited] = [this.exec(this.#sandbox.command), new AbortController()]
    if (main === undefined) return
    for (const stream of [main.stdout, main.stderr]) stream.on("data", log)
    this.#starts++
    this.#onChange()
    void this.#runProbes(exited.signal)
    await once(main, "exit")
    exited.abort()
    this.#sandbox = undefined
    this.#killAll()
    if (this.#place.pod.spec.restartPolicy === "Never") this.exitCode = main.exitCode ?? 137
    this.#isReady = false
    this.#onChange()
  }

  async #runProbes(exited: AbortSignal): Promise<void> {
    const { startupProbe, livenessProbe, readinessProbe } = this.spec
    for await (const isUp of this.#verdicts(startupProbe, exited))
      if (isUp) break
      else return this.#killAll()
    const live = async () => {
      for await (const isUp of this.#verdicts(livenessProbe, exited)) if (!isUp) this.#killAll()
    }
    void live()
    for await (const isUp of this.#verdicts(readinessProbe, exited)) this.#setReady(isUp)
  }

  /** Yields true for each success, and false for each failure from the threshold on. */
  async *#verdicts(probe: Probe | undefined, exited: AbortSignal): AsyncGenerator<boolean> {
    if (probe === undefined) return yield true
    await pause(1000 * (probe.initialDelaySeconds ?? 0), exited)
    for (let failures = 0; !exited.aborted; await pause(1000 * probe.periodSeconds, exited)) {
      failures = (await this.#probe(probe).catch(() => false)) ? 0 : failures + 1
      if (!exited.aborted && (failures === 0 || failures >= probe.failureThreshold)) yield failures === 0
    }
  }

  async #probe({ exec, httpGet, tcpSocket, timeoutSeconds }: Probe): Promise<boolean> {
    const [signal, { address }] = [AbortSignal.timeout(1000 * timeoutSeconds), this.#place.network]
    if (httpGet !== undefined) {
      const port = this.spec.ports?.find(({ name }) => name === httpGet.port)?.containerPort ?? httpGet.port
      return (await fetch(`http://${address}:${port}${httpGet.path}`, { signal })).ok
    }
    if (tcpSocket !== undefined) {
      const socket = connect(tcpSocket.port, address)
      return once(socket, "connect", { signal })
        .then(() => true)
        .finally(() => socket.destroy())
    }
    const child = this.exec(exec?.command ?? [])
    child?.stdout.resume()
    return child !== undefined && (await once(child, "exit", { signal }))[0] === 0
  }

  #setReady(isReady: boolean): void {
    if (isReady === this.#isReady) return
    this.#isReady = isReady
    this.#onChange()
  }

  #killAll(): void {
    for (const { pid } of this.#processes) if (pid !== undefined) signalIfRunning(-pid, "SIGKILL")
  }
}

/** Signals the command that bwrap runs, because bwrap does not pass signals on. */
function signalCommand({ pid }: ChildProcessWithoutNullStreams, signal: NodeJS.Signals): void {
  const child = Number.parseInt(readFileSync(`/proc/${pid}/task/${pid}/children`, "utf8"))
  if (child > 0) signalIfRunning(child, signal)
}

function signalIfRunning(pid: number, signal: NodeJS.Signals): void {
  try {
    process.kill(pid, signal)
  } catch (cause) {
    if ((cause as NodeJS.ErrnoException).code !== "ESRCH") throw cause
  }
}

function pause(ms: number, signal: AbortSignal): Promise<void> {
  return sleep(ms, undefined, { signal }).catch(() => undefined)
}
