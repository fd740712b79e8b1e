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

/** Whether a build covers the variables that its classes read. */
export function coversVariables(version: number): boolean {
  return version > 5
}

/**
 * Returns the versions whose last results a build with these variables is known to repeat. A version that did not cover
 * variables may have run with other values.
 */
export function repeatedVersionsOf(version: number, variables: object): ReadonlyArray<number> {
  return versionsBefore(version).filter((one) => coversVariables(one) || Object.keys(variables).length === 0)
}

/** The file that defines a class, and the name that a debugger shows for it. They differ after a `sourceURL` comment. */
export interface ClassScript {
  readonly file: string
  readonly shownAs: string
}

/** Returns the path at which a build looks for a class's code. Up to version 5, a `sourceURL` comment replaced it. */
export function classFileUnder(version: number, { file, shownAs }: ClassScript): string {
  return version > 5 ? file : shownAs
}

/** A file with the digest of its contents, and with that of the contents which the earlier bundler would have given it. */
export type DigestedFile = readonly [name: string, digest: string, earlierDigest: string]

/** Returns the digest of a file in a build. Releases up to version 4 were written by the earlier bundler. */
export function contentsUnder(version: number, [, digest, earlierDigest]: DigestedFile): string {
  return version > 4 ? digest : earlierDigest
}

/**
 * Returns a bundle with the decorators' helper as the earlier bundler wrote it, which has the same meaning. For plain
 * classes, that is the only difference between the two bundlers.
 */
export function asBundledBefore(bundle: string): string {
  return bundle.replace(
    /^\t(var c = arguments\.length), (r = c < 3 .* : desc), d;$/m,
    "\t$1;\n\tvar $2;\n\tvar d;",
  )
}
