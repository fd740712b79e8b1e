import { DATE_PROTOTYPE } from "@lockstep/core"

/**
 * Calls synchronous `code` with the real globals in place of a test's fake ones. If `code` replaces a real one, the
 * replacement returns when the test removes its clock.
 */
export function withoutFakeClock<Result>(code: () => Result): Result {
  const restore = suspendFakeClock()
  try {
    return code()
  } finally {
    restore?.()
  }
}

/** Returns the function that reinstalls the fake clock, or undefined if there is none. */
export function suspendFakeClock(): (() => void) | undefined {
  // The prototype's `constructor` is the engine's `Date`, or the guard's.
  return Date !== DATE_PROTOTYPE.constructor || "clock" in clearTimeout ? suspend() : undefined
}

/** The clock of `@sinonjs/fake-timers`, which Vitest and Jest use. It keeps each original under `_` and its name. */
interface InstalledClock {
  readonly methods?: ReadonlyArray<string>
  readonly timersModule?: object
  readonly timersModuleMethods?: ReadonlyArray<{ readonly methodName: string; readonly original: unknown }>
}

function suspend(): () => void {
  const clock: InstalledClock = Reflect.get(Date, "clock") ?? Reflect.get(clearTimeout, "clock") ?? {}
  const { timersModule } = clock
  const swapAll = (): void => {
    for (const name of clock.methods ?? [])
      swap(name === "hrtime" || name === "nextTick" ? process : globalThis, name, clock, `_${name}`)
    if (timersModule === undefined) return
    for (const saved of clock.timersModuleMethods ?? [])
      swap(timersModule, saved.methodName, saved, "original")
  }
  swapAll()
  // Other libraries hide their originals, so only their `Date` is replaced.
  const real = { Date: DATE_PROTOTYPE.constructor }
  if (Date === real.Date) return swapAll
  swap(globalThis, "Date", real, "Date")
  return () => {
    swap(globalThis, "Date", real, "Date")
    swapAll()
  }
}

function swap(owner: object, name: string, store: object, key: string): void {
  if (!(key in store)) return
  const installed: unknown = Reflect.get(owner, name)
  if (Reflect.set(owner, name, Reflect.get(store, key))) Reflect.set(store, key, installed)
}
