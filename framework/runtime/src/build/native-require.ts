import { mainGlobal } from "@lockstep/actor"

/** Loads a dependency with Node's own `require`. Jest replaces `createRequire` with one that cannot load ES modules. */
export function requireNatively(specifier: string): unknown {
  return mainGlobal()
    .process.getBuiltinModule("node:module")
    .createRequire(import.meta.url)(specifier)
}
