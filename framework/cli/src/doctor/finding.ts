/** A current or imminent problem that `lockstep doctor` found, and how to fix it. */
export interface DoctorFinding {
  readonly found: string
  readonly remedy: string
}

/** The result of one `lockstep doctor` check. `unknown` means that the check could not run. */
export interface DoctorCheckResult {
  readonly check: string
  readonly result: "ok" | "failed" | "unknown"
  readonly findings: ReadonlyArray<DoctorFinding>
}

export function toDoctorCheckResult(
  check: string,
  found: Iterable<DoctorFinding> | undefined,
): DoctorCheckResult {
  if (found === undefined) return { check, result: "unknown", findings: [] }
  const findings = [...found]
  return { check, result: findings.length === 0 ? "ok" : "failed", findings }
}

export function formatDoctorCheckResult({ check, result, findings }: DoctorCheckResult): string {
  const lines = findings.flatMap(({ found, remedy }) => [found, `  Remedy: ${remedy}`])
  // parts of the text come from replicas and servers, so strip terminal control characters
  return [
    `${result.padEnd(8)}${check}`,
    ...lines.map((line) => `        ${line.replaceAll(/\p{Cc}+/gu, " ")}`),
  ].join("\n")
}
