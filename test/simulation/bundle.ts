import { readFile } from "node:fs/promises"
import { fileURLToPath } from "node:url"
import { type Plugin, rolldown } from "rolldown"
import type { Mutant } from "./mutant-list.ts"

/**
 * Bundles a module of this folder with the simulator's sources, and returns it as CommonJS. Resolving, transforming
 * and loading hundreds of modules one by one would cost more than most mutants' worlds.
 */
export async function bundleSimulator(entry: string, mutant?: Mutant): Promise<string> {
  const bundle = await rolldown({
    input: fileURLToPath(new URL(entry, import.meta.url)),
    platform: "node",
    resolve: { conditionNames: ["@lockstep/source"] },
    transform: { decorator: { legacy: true, emitDecoratorMetadata: true } },
    tsconfig: false,
    plugins: mutant === undefined ? [] : [patchOf(mutant)],
  })
  // By default, a pass that removes dead code parses the whole output again.
  const { output } = await bundle.generate({ format: "cjs", keepNames: true, minify: false, comments: false })
  await bundle.close()
  return output[0].code
}

function patchOf({ name, file, find, replace }: Mutant): Plugin {
  let isPatched = false
  const handler = async (id: string): Promise<string> => {
    const [before = "", after, ...others] = (await readFile(id, "utf8")).split(find)
    if (after === undefined || others.length > 0)
      throw new Error(`The patch of ${name} must match ${file} exactly once.`)
    isPatched = true
    return before + replace + after
  }
  return {
    name: "mutant",
    load: { filter: { id: `**/framework/${file}` }, handler },
    renderStart() {
      if (!isPatched) throw new Error(`Mutant ${name} changes ${file}, which the simulator does not load.`)
    },
  }
}
