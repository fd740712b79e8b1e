import { statSync } from "node:fs"
import { Session } from "node:inspector"
import { fileURLToPath } from "node:url"
import { type ModuleDependencies, dependenciesOfFiles } from "./module-graph.ts"

/** Returns the files that define these classes, and everything that those files import. */
export function dependenciesOfClasses(classes: ReadonlyArray<object>): ModuleDependencies {
  return dependenciesOfFiles(filesOf(classes))
}

/**
 * Finds the source files of classes through the V8 inspector. Skips classes that were not loaded from a file.
 */
function filesOf(classes: ReadonlyArray<object>): Array<string> {
  const session = new Session()
  const urls = new Map<string, string>()
  const files: Array<string> = []
  session.connect()
  try {
    session.on("Debugger.scriptParsed", ({ params }) => urls.set(params.scriptId, params.url))
    session.post("Debugger.enable")
    Reflect.set(globalThis, CLASSES_GLOBAL, classes)
    for (const index of classes.keys())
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
              const url = urls.get(scriptId) ?? ""
              const file = url.startsWith("file:") ? fileURLToPath(url) : url
              if (isFile(file)) files.push(file)
            },
          )
        },
      )
  } finally {
    Reflect.deleteProperty(globalThis, CLASSES_GLOBAL)
    session.disconnect()
  }
  return files
}

const CLASSES_GLOBAL = "lockstep:classes"

function isFile(path: string): boolean {
  return statSync(path, { throwIfNoEntry: false })?.isFile() === true
}
