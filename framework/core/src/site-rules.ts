/**
 * Whether a rule applies to the user code that is running, whichever copy of the package runs it. It is false only
 * inside replicated code of execution rules that lacked it. See `SiteRules` in the package `actor`.
 */
export function holdsAtSite(rule: "comparesErrorCodes" | "checksRangeLimit"): boolean {
  const site = Reflect.get(globalThis, Symbol.for("lockstep/user-code"))?.site
  return site?.isDeterministic !== true || site.rules?.[rule] === true
}
