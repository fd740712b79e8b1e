import { createContext, Script } from "node:vm"
import { abandonUserCode } from "@lockstep/actor"
import { CPU_MS_MAX, type Overrun, type Watched, watchdog } from "./watchdog.ts"

/** User code has exceeded a limit in a {@link Trial}. The message names the code and its stack. */
export class TrialOverrun extends Error {
  override readonly name = "TrialOverrun"
}

/** Work that ends just after its report waits for the signal, which would otherwise end the process. */
const SCRIPT = new Script("try { work() } finally { while (awaitsSignal); }")

/**
 * Runs user code on a copy of the state, as the upgrade gate does. Such a copy can be thrown away, so the watchdog
 * interrupts a stuck call instead of ending the process.
 */
export class Trial implements Watched, Disposable {
  readonly endsProcess = false
  readonly hasLeftWork = false
  readonly cpuMsMax: number
  readonly #context = createContext({ work: undefined, awaitsSignal: false })
  #overrun: Overrun | undefined
  #isRunning = false

  /** A limit of 0 turns off the watchdog. */
  constructor(cpuMsMax: number = CPU_MS_MAX) {
    this.cpuMsMax = cpuMsMax
    if (cpuMsMax > 0) watchdog.add(this)
  }

  /** Throws TrialOverrun. No `finally` block of `work` has run then, so its state must not be used again. */
  run<Result>(work: () => Result): Result {
    this.#context["work"] = work
    this.#isRunning = true
    watchdog.beginCall(this)
    try {
      return SCRIPT.runInContext(this.#context, { breakOnSigint: true, displayErrors: false })
    } catch (cause) {
      if (Object(cause).code !== "ERR_SCRIPT_EXECUTION_INTERRUPTED") throw cause
      abandonUserCode()
      if (this.#overrun === undefined) {
        process.kill(process.pid, "SIGINT") // the user's own signal, which the script has consumed
        throw cause
      }
      watchdog.resume()
      throw new TrialOverrun(this.#describe(this.#overrun))
    } finally {
      this.#isRunning = this.#context["awaitsSignal"] = false
    }
  }

  hosts(): boolean {
    return this.#isRunning
  }

  saveProof(): void {}

  record(): void {}

  /** SIGINT is the only way to end a script without a fixed timeout. */
  report(overrun: Overrun): void {
    this.#overrun = overrun
    this.#context["awaitsSignal"] = true
    watchdog.interrupt()
  }

  #describe({ cause, stack, code }: Overrun): string {
    const actor = code?.key === undefined ? "" : ` on actor ${JSON.stringify(code.key)}`
    const limit = cause === "time" ? `took more than ${this.cpuMsMax} ms of CPU time` : "filled the memory"
    return `${code?.type}.${code?.member ?? code?.kind}${actor} ${limit}\n${stack}`.trimEnd()
  }

  [Symbol.dispose](): void {
    watchdog.remove(this)
  }
}
