import { statSync } from "node:fs"
import { Session } from "node:inspector"
import { fileURLToPath } from "node:url"
import { mainGlobal } from "@lockstep/actor"
import { type ModuleDependencies, dependenciesOfFiles } from "./module-graph.ts"

/**
 * Returns the files that define these classes, and everything that those files import. Skips classes that were
 * not loaded from a file.
 */
export function dependenciesOfClasses(classes: ReadonlyArray<object>): ModuleDependencies {
  const bundle: ImportedBundle | undefined = Reflect.get(globalThis, Symbol.for("lockstep/bundle"))
  for (const one of classes)
    if (Array.isArray(bundle?.actors) && bundle.actors.includes(one)) locations.set(one, bundle.path)
  const unknown = classes.filter((one) => !locations.has(one))
  if (unknown.length > 0) locate(unknown)
  return dependenciesOfFiles(classes.flatMap((one) => locations.get(one) ?? []).filter(isFile))
}

/** The release's actors module that services/replica/src/release.ts imported last, and its export `actors`. */
interface ImportedBundle {
  readonly path: string
  readonly actors: unknown
}

/** The path or URL of each class's script. Cached, because the inspector lists all scripts of the process. */
const locations = new WeakMap<object, string>()

/** Finds the scripts of classes through the V8 inspector, and records them in `locations`. */
function locate(classes: ReadonlyArray<object>): void {
  const session = new Session()
  const urls = new Map<string, string>()
  session.connect()
  try {
    session.on("Debugger.scriptParsed", ({ params }) => urls.set(params.scriptId, params.url))
    session.post("Debugger.enable")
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
              const url = urls.get(scriptId) ?? ""
              locations.set(one, url.startsWith("file:") ? fileURLToPath(url) : url)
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

function isFile(path: string): boolean {
  return statSync(path, { throwIfNoEntry: false })?.isFile() === true
}
