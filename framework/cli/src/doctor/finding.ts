/** Something that is wrong, or soon will be. */
export interface Finding {
  readonly found: string
  readonly remedy: string
}

/** Without findings all is well; `unknown` is what could not be looked at. */
export interface Check {
  readonly check: string
  readonly result: "ok" | "failed" | "unknown"
  readonly findings: ReadonlyArray<Finding>
}

export function checked(check: string, found: Iterable<Finding> | undefined): Check {
  if (found === undefined) return { check, result: "unknown", findings: [] }
  const findings = [...found]
  return { check, result: findings.length === 0 ? "ok" : "failed", findings }
}

export function inWords({ check, result, findings }: Check): string {
  const lines = findings.flatMap(({ found, remedy }) => [found, `  Remedy: ${remedy}`])
  // replicas and servers have written some of it: none of that is to steer a terminal
  return [
    `${result.padEnd(8)}${check}`,
    ...lines.map((line) => `        ${line.replaceAll(/\p{Cc}+/gu, " ")}`),
  ].join("\n")
}
