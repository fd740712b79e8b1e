/** The engine's `Date.prototype`. Under a test's fake clock, the global `Date` is a subclass. */
export const DATE_PROTOTYPE: Date = nativePrototypeOf(Date.prototype)

function nativePrototypeOf(prototype: Date): Date {
  return Object.hasOwn(prototype, "getTime") ? prototype : nativePrototypeOf(Object.getPrototypeOf(prototype))
}

/** Like `instanceof Date`, which some fake clocks make false for the dates that they have not created. */
export function inheritsFromDate(value: unknown): value is Date {
  return value instanceof DATE_PROTOTYPE.constructor
}

/**
 * Whether this is the prototype of a fake clock's dates, which count as ordinary ones. Each clock has its own, and its
 * dates outlive it. Such a date may have one property of its own, `constructor`.
 */
export function isFakeDatePrototype(prototype: unknown): boolean {
  if (typeof prototype !== "object" || prototype === null) return false
  if (Object.getPrototypeOf(prototype) !== DATE_PROTOTYPE) return false
  // The names in `@sinonjs/fake-timers`, and in `vi.setSystemTime()` before Vitest 5.
  return ["ClockDate", "MockDate"].includes(prototype.constructor?.name)
}
