import { close as closeInspector, url as inspectorUrl } from "node:inspector"
import { setTimeout as sleep } from "node:timers/promises"
import type { HealthSource } from "./health.ts"

const READY_POLL_MS = 20

/**
 * The link to `lockstep dev`, if that command started this process. Events use the IPC channel, so that stdout
 * and stderr carry only the classes' own output, and no output can be mistaken for an event.
 */
export class DevChannel {
  /** The replicas of this process: one, or all of them under a debugger. */
  readonly replicas: ReadonlyArray<string>
  readonly isDebugged = inspectorUrl() !== undefined

  /** Returns undefined if another program started this process. */
  static open(env: NodeJS.ProcessEnv): DevChannel | undefined {
    const replicas = env["LOCKSTEP_DEV_REPLICAS"]
    if (replicas === undefined || process.send === undefined) return undefined
    if (inspectorUrl() !== undefined) skipPausesInMonotonicClock()
    return new DevChannel(replicas.split(","))
  }

  private constructor(replicas: ReadonlyArray<string>) {
    this.replicas = replicas
  }

  /** Sends an event. `source` names the replica that reports it. */
  write(event: object, source = this.replicas.join(", ")): void {
    void send({ lockstep: { source, line: { time: new Date().toISOString(), ...event } } })
  }

  /** Sends a `ready` event once the replica has caught up, or waits for an operator because its log is lost. */
  async reportReady(state: HealthSource, replica: string, isLogLost: () => boolean): Promise<void> {
    while (!(state.live && state.caughtUp) && !isLogLost()) await sleep(READY_POLL_MS)
    this.write({ event: "ready" }, replica)
  }

  /** Calls `stop` when `lockstep dev` asks for a clean stop. Windows has no signal that a process can handle. */
  onStop(stop: () => void): void {
    process.on("message", (message) => message === "lockstep:stop" && stop())
  }

  /** Delivers all output, and detaches the debugger, for which Node would otherwise wait at exit. */
  async flush(): Promise<void> {
    const streams = [process.stdout, process.stderr]
    await Promise.all([send({}), ...streams.map((one) => new Promise((done) => one.write("", done)))])
    closeInspector()
  }
}

/** Resolves when the message has been written, or the channel is closed. */
function send(message: object): Promise<unknown> {
  return new Promise((done) => process.send?.(message, done))
}

const TICK_MS = 10
/** The most that the clock advances between two ticks. Timers on Windows may be 16 ms late. */
const STEP_MS_MAX = 30

/**
 * Makes `performance.now()` stand still while the event loop does, as it does at a breakpoint. Leases and
 * failure detectors read this clock. The change is safe only if all replicas of a group run in this process.
 */
function skipPausesInMonotonicClock(): void {
  const realNow = performance.now.bind(performance)
  let tickRealMs = realNow()
  let tickMs = tickRealMs
  const timeAt = (realMs: number): number => tickMs + Math.min(realMs - tickRealMs, STEP_MS_MAX)
  setInterval(() => {
    const realMs = realNow()
    tickMs = timeAt(realMs)
    tickRealMs = realMs
  }, TICK_MS).unref()
  performance.now = () => timeAt(realNow())
}
