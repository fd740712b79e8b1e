import { readFileSync, statSync } from "node:fs"
import { Session } from "node:inspector"
import { fileURLToPath } from "node:url"
import type { CallSiteObject } from "node:util"
import { mainGlobal } from "@lockstep/actor"
import { type ModuleDependencies, dependenciesOfFiles } from "./module-graph.ts"

/**
 * Returns the files that define these classes, and everything that those files import. Skips classes that were
 * not loaded from a file.
 */
export function dependenciesOfClasses(classes: ReadonlyArray<object>): ModuleDependencies {
  const unknown = classes.filter((one) => !locations.has(one))
  if (unknown.length > 0) locate(unknown)
  return dependenciesOfFiles(classes.flatMap((one) => locations.get(one) ?? []).filter(isFile))
}

/** The path or URL of each class's script. Cached, because the inspector lists all scripts of the process. */
const locations = new WeakMap<object, string>()

/** Finds the scripts of classes through the V8 inspector, and records them in `locations`. */
function locate(classes: ReadonlyArray<object>): void {
  const session = new Session()
  const urls = new Map(classes.flatMap(decoratingScriptOf))
  session.connect()
  try {
    session.on("Debugger.scriptParsed", ({ params }) => urls.set(params.scriptId, params.url))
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
              if (!urls.has(scriptId)) session.post("Debugger.enable") // slow: it hashes every script
              locations.set(one, pathOf(urls.get(scriptId) ?? ""))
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
function decoratingScriptOf(actorClass: object): ReadonlyArray<readonly [string, string]> {
  const site: CallSiteObject | undefined = Reflect.getOwnMetadata("lockstep:site", actorClass)
  if (site === undefined) return []
  const path = pathOf(site.scriptName)
  return isFile(path) && !readFileSync(path).includes("sourceURL=") ? [[site.scriptId, path]] : []
}

function pathOf(url: string): string {
  return url.startsWith("file:") ? fileURLToPath(url) : url
}

function isFile(path: string): boolean {
  return statSync(path, { throwIfNoEntry: false })?.isFile() === true
}
