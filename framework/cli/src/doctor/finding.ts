import { mergeAcrossPartitions } from "@lockstep/operator/text"
import { printable } from "../terminal.ts"

/** A current or imminent problem that `lockstep doctor` found, and how to fix it. */
export interface DoctorFinding {
  readonly found: string
  readonly remedy: string
  /** The frames of a stuck call, innermost first. */
  readonly stack?: ReadonlyArray<string>
}

/** Something that a check could not examine, and why. It does not make the check fail. */
export interface DoctorGap {
  readonly unexamined: string
}

/** A problem that needs an operator, but does not make a restart unsafe. It does not make the check fail. */
export interface DoctorWarning extends DoctorFinding {
  readonly isWarning: true
}

/** A fact that needs no action. */
interface DoctorNote {
  readonly note: string
}

export type DoctorObservation = DoctorFinding | DoctorWarning | DoctorGap | DoctorNote

/** The result of one `lockstep doctor` check. `unknown` means that the check could not run, or only in part. */
export interface DoctorCheckResult {
  readonly check: string
  readonly result: "ok" | "warning" | "failed" | "unknown"
  readonly findings: ReadonlyArray<DoctorFinding>
  /** The parts that the check could not examine. Absent if it examined everything. */
  readonly unexamined?: ReadonlyArray<string>
  /** Facts that need no action. Absent if there are none. */
  readonly notes?: ReadonlyArray<string>
}

export function toDoctorCheckResult(check: string, observed: Iterable<DoctorObservation>): DoctorCheckResult {
  // the groups of a project share processes, so several may report the same
  const all = [...new Map(Array.from(observed, (one) => [JSON.stringify(one), one])).values()]
  const findings = mergeAcrossPartitions(all.filter((one) => "found" in one))
  const unexamined = all.flatMap((one) => ("unexamined" in one ? [one.unexamined] : []))
  const notes = all.flatMap((one) => ("note" in one ? [one.note] : []))
  const trouble = findings.every((one) => "isWarning" in one) ? "warning" : "failed"
  const result = findings.length > 0 ? trouble : unexamined.length > 0 ? "unknown" : "ok"
  return {
    check,
    result,
    findings,
    ...(unexamined.length > 0 && { unexamined }),
    ...(notes.length > 0 && { notes }),
  }
}

export function formatDoctorCheckResult({
  check,
  result,
  findings,
  unexamined,
  notes = [],
}: DoctorCheckResult): string {
  const lines = [
    ...findings.flatMap(({ found, stack = [], remedy }) =>
      [found].concat(
        stack.map((frame) => `    ${frame}`),
        `  Remedy: ${remedy}`,
      ),
    ),
    ...(unexamined ?? []).map((reason) => `Not checked: ${reason}`),
    ...notes,
  ]
  // parts of the text come from replicas and servers, so strip terminal control characters
  return [
    `${result.padEnd(8)}${check}`,
    ...lines.map((line) => `        ${printable(line.replaceAll(/\p{Cc}+/gu, " "))}`),
  ].join("\n")
}
