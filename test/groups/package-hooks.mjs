// Makes a test's process load the replica program and `lockstep` from the bundle in dist/ (see test/package.ts).
import { registerHooks } from "node:module"

const ROOT = new URL("../../", import.meta.url).href

registerHooks({
  resolve(specifier, context, next) {
    if (specifier === `${ROOT}services/replica/dist/main.js`) return next(`${ROOT}dist/main.js`, context)
    // The root's own files find the root under this name. All others find the workspace.
    if (/^lockstep(\/|$)/.test(specifier))
      return next(specifier, { ...context, parentURL: `${ROOT}package.json` })
    return next(specifier, context)
  },
})
