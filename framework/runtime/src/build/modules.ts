import { statSync } from "node:fs"
import { Session } from "node:inspector"
import { fileURLToPath } from "node:url"
import { type Modules, modulesFrom } from "./module-graph.ts"

/** Returns the files that define these classes, and everything that those files import. */
export function modulesOf(classes: ReadonlyArray<object>): Modules {
  return modulesFrom(filesOf(classes))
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
    Reflect.set(globalThis, PLACE, classes)
    for (const index of classes.keys())
      session.post(
        "Runtime.evaluate",
        { expression: `globalThis[${JSON.stringify(PLACE)}][${index}]` },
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
    Reflect.deleteProperty(globalThis, PLACE)
    session.disconnect()
  }
  return files
}

const PLACE = "lockstep:classes"

function isFile(path: string): boolean {
  return statSync(path, { throwIfNoEntry: false })?.isFile() === true
}
