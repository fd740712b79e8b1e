import { randomUUID } from "node:crypto"
import { setFlagsFromString } from "node:v8"
import { Worker } from "node:worker_threads"
import { determinismGuard, userCodeProgress } from "@lockstep/actor"
import { watchdogPauseMs } from "../reports/run-with-timeout.ts"

/** The elements of the array that the main thread shares with the watchdog's thread. */
const Signal = {
  /** Changes with every execution of a state machine, and is 0 between them. */
  Execution: 0,
  /** Changes once the event loop has turned after a check. */
  Turn: 1,
  /** 1 from the request for a check until the main thread has ended it. */
  Requested: 2,
  /** 1 asks the thread to end the process. */
  End: 3,
  /** 1 asks the thread to send SIGINT in place of its next check, and to stop watching. */
  Interrupt: 4,
} as const

/** Short, because a runaway allocation fills a small heap within a few tenths of a second. */
const POLL_MS = 25
/** The code that a container runtime reports for SIGKILL. */
const KILLED_EXIT_CODE = 137

/**
 * The thread's program. It is a string, so that it needs no file in a bundle and loads nothing. The inspector's
 * session is closed at once, because Node waits for an open one at exit. The thread sleeps in `Atomics.wait`, because
 * a timer would cost three times as much for each poll. Its event loop turns only to clean up after a session.
 */
const PROGRAM = `
const { signals, userCode, pauseMs, expression } = require("node:worker_threads").workerData
const session = new (require("node:inspector").Session)()
const sleep = new Int32Array(new SharedArrayBuffer(4))
let [mark, cpuUs] = [0, 0]
function isStalled() {
  const markBefore = mark, cpuUsBefore = cpuUs, { user, system } = process.cpuUsage()
  mark = Atomics.load(signals, ${Signal.Execution}) || Atomics.load(userCode, 0) + Atomics.load(signals, ${Signal.Turn})
  cpuUs = user + system
  return mark === markBefore && cpuUs - cpuUsBefore > ${POLL_MS * 100}
}
function isPaused() {
  return Atomics.load(pauseMs, 0) > 0 && Atomics.sub(pauseMs, 0, ${POLL_MS}) > 0
}
function watch() {
  do {
    Atomics.wait(sleep, 0, 0, ${POLL_MS})
    if (Atomics.load(signals, ${Signal.End}) === 1) process.kill(process.pid, "SIGKILL")
  } while (!isStalled() || isPaused() || Atomics.exchange(signals, ${Signal.Requested}, 1) === 1)
  if (Atomics.load(signals, ${Signal.Interrupt}) === 1) {
    process.kill(process.pid, "SIGINT")
    Atomics.wait(sleep, 0, 0)
  }
  session.connectToMainThread()
  session.post("Runtime.evaluate", { expression, silent: true })
  session.disconnect()
  setImmediate(watch)
}
watch()
`

/**
 * A thread that notices when the main thread is busy without making progress, and then interrupts it to call `check`.
 * The check runs on top of the interrupted code, so it can read that code's stack and the framework's state.
 */
export class WatchdogThread {
  readonly #signals = new Int32Array(new SharedArrayBuffer(20))
  #executions = 0
  #awaitsTurn = false

  /** Checks with the same `mark` have interrupted the same piece of work. */
  constructor(check: (mark: string) => void, onError: (error: unknown) => void) {
    // With this optimisation, a loop that only allocates ignores interruptions, and fills the heap.
    setFlagsFromString("--no-turboshaft-loop-unrolling")
    const name = `lockstep/watchdog/${randomUUID()}` // a process may hold two copies of the framework
    Object.defineProperty(globalThis, Symbol.for(name), {
      value: () => {
        try {
          determinismGuard.suspended(() => check(this.#beginCheck()))
        } finally {
          Atomics.store(this.#signals, Signal.Requested, 0)
        }
      },
    })
    const expression = `globalThis[Symbol.for("${name}")]()`
    const workerData = {
      signals: this.#signals,
      userCode: userCodeProgress,
      pauseMs: watchdogPauseMs,
      expression,
    }
    try {
      // Without the environment, the thread ignores the modules that NODE_OPTIONS preloads.
      const worker = new Worker(PROGRAM, { eval: true, workerData, execArgv: [], env: {}, name: "watchdog" })
      worker.on("error", onError).unref()
    } catch (cause) {
      onError(cause)
    }
  }

  beginExecution(): void {
    this.#signals[Signal.Execution] = this.#executions = (this.#executions & 0x3fffffff) + 1
  }

  endExecutions(): void {
    this.#signals[Signal.Execution] = 0
  }

  /** Never returns. The thread sends the signal, because the main thread would wait for the inspector. */
  endProcess(): void {
    // The first process of a container is immune to its own signals. Unlike `exit`, this runs no listeners.
    if (process.pid === 1) Reflect.get(process, "reallyExit")(KILLED_EXIT_CODE)
    Atomics.store(this.#signals, Signal.End, 1)
    Atomics.wait(this.#signals, Signal.End, 1)
  }

  /**
   * Sends SIGINT once the current check has ended, because the inspector would swallow the interruption of a check.
   * The thread is useless afterwards, because Node closes the inspector of a thread that signals its own process. It
   * sleeps for good, because Node aborts if a thread ends while the main thread is closing that thread's session.
   */
  interrupt(): void {
    Atomics.store(this.#signals, Signal.Interrupt, 1)
  }

  #beginCheck(): string {
    const signals = this.#signals
    if (!this.#awaitsTurn)
      setImmediate(() => {
        this.#awaitsTurn = false
        Atomics.add(signals, Signal.Turn, 1)
      })
    this.#awaitsTurn = true
    return `${signals[Signal.Execution] || `${userCodeProgress[0]} ${signals[Signal.Turn]}`}`
  }
}
