import { LEGACY_SEMANTICS_VERSION } from "@lockstep/core"

/** Returns the versions of the execution rules before `version` whose replicas have announced builds, newest first. */
export function versionsBefore(version: number): ReadonlyArray<number> {
  return Array.from({ length: version - LEGACY_SEMANTICS_VERSION }, (_, index) => version - 1 - index)
}

/** Returns the packages that a build covers, with their versions. Version 2 omits the dependencies of packages. */
export function packagesUnder(
  version: number,
  all: { readonly packages: ReadonlyMap<string, string>; readonly imported: ReadonlySet<string> },
): ReadonlyArray<readonly [name: string, version: string]> {
  return [...all.packages].filter(([name]) => version > 2 || all.imported.has(name))
}
