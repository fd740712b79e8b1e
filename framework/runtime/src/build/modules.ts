import { readFileSync, statSync } from "node:fs"
import { Session } from "node:inspector"
import { fileURLToPath } from "node:url"
import type { CallSiteObject } from "node:util"
import { mainGlobal } from "@lockstep/actor"
import { classFileUnder, type ClassScript } from "./earlier/versions.ts"
import { type ModuleDependencies, dependenciesOfFiles } from "./module-graph.ts"

/**
 * Returns the files that define these classes, and everything that those files import, under each version of the
 * execution rules. Skips classes that were not loaded from a file.
 */
export function dependenciesOfClasses(
  classes: ReadonlyArray<object>,
): (version: number) => ModuleDependencies {
  const scripts = scriptsOf(classes)
  const known = new Map<string, ModuleDependencies>()
  return (version) => {
    const files = scripts.map((script) => classFileUnder(version, script)).filter(isFile)
    const dependencies = known.get(files.join()) ?? dependenciesOfFiles(files)
    known.set(files.join(), dependencies)
    return dependencies
  }
}

function scriptsOf(classes: ReadonlyArray<object>): ReadonlyArray<ClassScript> {
  const unknown = classes.filter((one) => !locations.has(one))
  if (unknown.length > 0) locate(unknown)
  return classes.flatMap((one) => locations.get(one) ?? [])
}

/** The script of each class. Cached, because the inspector lists all scripts of the process. */
const locations = new WeakMap<object, ClassScript>()

/** Finds the scripts of classes through the V8 inspector, and records them in `locations`. */
function locate(classes: ReadonlyArray<object>): void {
  const session = new Session()
  const scripts = new Map(classes.flatMap(decoratingScriptOf))
  session.connect()
  try {
    session.on("Debugger.scriptParsed", ({ params }) => scripts.set(params.scriptId, scriptOf(params)))
    Reflect.set(mainGlobal(), CLASSES_GLOBAL, classes)
    for (const [index, one] of classes.entries())
      session.post(
        "Runtime.evaluate",
        { expression: `globalThis[${JSON.stringify(CLASSES_GLOBAL)}][${index}]` },
        (_, evaluated) => {
          const { objectId } = evaluated.result
          if (objectId === undefined) return
          session.post(
            "Runtime.getProperties",
            { objectId, ownProperties: true },
            (__, { internalProperties }) => {
              const found = internalProperties?.find(({ name }) => name === "[[FunctionLocation]]")?.value
              const { scriptId = "" } = (found?.value ?? {}) as { scriptId?: string } // per the inspector protocol
              if (!scripts.has(scriptId)) session.post("Debugger.enable") // slow: it hashes every script
              locations.set(one, scripts.get(scriptId) ?? { file: "", shownAs: "" })
            },
          )
        },
      )
  } finally {
    Reflect.deleteProperty(mainGlobal(), CLASSES_GLOBAL)
    session.disconnect()
  }
}

const CLASSES_GLOBAL = "lockstep:classes"

/** Returns the id and path of the script that called `Replicated`, unless the debugger may name it differently. */
function decoratingScriptOf(actorClass: object): ReadonlyArray<readonly [string, ClassScript]> {
  const site: CallSiteObject | undefined = Reflect.getOwnMetadata("lockstep:site", actorClass)
  if (site === undefined) return []
  const path = pathOf(site.scriptName)
  return isFile(path) && !readFileSync(path).includes("sourceURL=")
    ? [[site.scriptId, { file: path, shownAs: path }]]
    : []
}

/** A `sourceURL` comment replaces a script's `url`. V8 also sends the name under which Node has loaded the script. */
function scriptOf({
  url,
  embedderName = url,
}: {
  readonly url: string
  readonly embedderName?: string
}): ClassScript {
  const [loaded, shownAs] = [pathOf(embedderName), pathOf(url)]
  return { file: isFile(loaded) ? loaded : shownAs, shownAs }
}

function pathOf(url: string): string {
  try {
    return url.startsWith("file:") ? fileURLToPath(url) : url
  } catch {
    return url // a comment may name any URL
  }
}

function isFile(path: string): boolean {
  return statSync(path, { throwIfNoEntry: false })?.isFile() === true
}
