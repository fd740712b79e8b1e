import { TOO_OLD } from "@lockstep/runtime"

/** Separates the reports of a survey from the names of the replicas that are too old. */
export function sortOutTooOld<Report extends object>(
  answers: ReadonlyMap<string, Report | typeof TOO_OLD>,
): { readonly replicas: ReadonlyArray<Report>; readonly tooOld?: ReadonlyArray<string> } {
  const tooOld = [...answers.keys()].filter((name) => answers.get(name) === TOO_OLD).toSorted()
  return {
    replicas: [...answers.values()].filter((answer) => answer !== TOO_OLD),
    ...(tooOld.length > 0 && { tooOld }),
  }
}

/** Describes the replicas that cannot run beside this version of Lockstep. Returns undefined if there are none. */
export function describeTooOld({
  tooOld = [],
}: {
  readonly tooOld?: ReadonlyArray<string>
}): { readonly found: string; readonly remedy: string } | undefined {
  if (tooOld.length === 0) return undefined
  return {
    found: `${tooOld.join(", ")} ${tooOld.length === 1 ? "runs" : "run"} a version of Lockstep that is too old (0.2.0 or earlier)`,
    remedy: "stop the whole group, and start this version on its data (docs/operating/upgrading-lockstep.md)",
  }
}
