/** Oldest supported Node version. Must match `engines` in package.json. */
const NODE_VERSION_MIN = 26

// Every entry point imports this file first. Otherwise an older Node would fail later with an obscure error.
// Bun and Deno report a Node version of their own choice.
const { node, bun, deno } = process.versions
if (Number.parseInt(node, 10) < NODE_VERSION_MIN && bun === undefined && deno === undefined)
  throw new Error(
    `Lockstep requires Node ${NODE_VERSION_MIN} or newer, but ${process.execPath} is Node ${node}.`,
  )
