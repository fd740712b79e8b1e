import { printStderr } from "../subcommand.ts"

export const SIGNALS = ["SIGINT", "SIGTERM", "SIGHUP"] as const

/** Until disposal, the first signal only prints `notice` and aborts the result. A second one ends the process. */
export function deferInterruption(notice: string): Disposable & { readonly signal: AbortSignal } {
  const controller = new AbortController()
  const stop = (): void => {
    for (const name of SIGNALS) process.off(name, interrupt)
  }
  const interrupt = (): void => {
    stop()
    printStderr(`${notice} To stop at once, interrupt again.`)
    controller.abort(new Error("it was interrupted."))
  }
  for (const name of SIGNALS) process.on(name, interrupt)
  return { signal: controller.signal, [Symbol.dispose]: stop }
}
